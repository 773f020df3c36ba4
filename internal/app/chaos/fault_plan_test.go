//go:build slow

package chaos

import (
	"math/rand/v2"
	"testing"
)

func TestThePlanDealsEachWantedFaultAndNoOther(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	for _, faults := range [][]string{FaultNames(), {outage}, {killWorker, clockJump}} {
		o := &Options{Faults: faults}
		p, dealt := newPlan(o, plain(0).history, rand.New(rand.NewPCG(seed, 0))), make(map[string]bool)
		for i := range 30 {
			next, ok := p.next()
			if !ok || !o.injects(next.fault) {
				t.Fatalf("of %v came %+v, %v", faults, next, ok)
			}
			if next.fault == killWorker && !dealt[killWorker] && next.moment.event != paid {
				t.Errorf("the first kill comes at %+v", next.moment)
			}
			dealt[next.fault] = dealt[next.fault] || i <= len(faults)
		}
		for _, fault := range faults {
			if fault != badAnswers && !dealt[fault] {
				t.Errorf("%s is not among the first faults of %v", fault, faults)
			}
		}
	}
}
