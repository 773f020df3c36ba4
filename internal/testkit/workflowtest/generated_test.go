package workflowtest

import (
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// seedsVariable has the form FIRST,COUNT[,STRIDE[,MIXES]]: see [selection].
const seedsVariable = "HOLDFAST_TEST_WORKFLOWS"

// selection has count programs. Each is crashed at every stride-th point, or at none for 0, and then
// gets some random mixes of all faults.
type selection struct {
	first, count, stride, mixes int
	// reruns makes each program follow a handled failure, which the operator repairs with --rerun.
	reruns bool
	// undoes makes each program part of a saga whose undo fails, and is finished with --rerun.
	undoes bool
	// keeps starts up to three workers, most of which keep the workflow in memory.
	keeps bool
	// plain runs each program as a plain job, and cleansUp gives that job a cleanup timeout.
	plain, cleansUp bool
}

func isSelectedByHand() bool { return os.Getenv(seedsVariable) != "" }

func selected(t *testing.T) selection {
	s := selection{count: 24, stride: 2, mixes: 3}
	if slowtest.Choose(false, !testing.Short()) {
		s.count, s.stride = 300, 1
	}
	text := os.Getenv(seedsVariable)
	if text == "" {
		return s
	}
	fields := []*int{&s.first, &s.count, &s.stride, &s.mixes}
	for i, part := range strings.SplitN(text, ",", len(fields)) {
		number, err := strconv.Atoi(part)
		if err != nil || number < 0 {
			t.Fatalf("%s is %q: set it to FIRST,COUNT[,STRIDE[,MIXES]]", seedsVariable, text)
		}
		*fields[i] = number
	}
	return s
}

// playWithFaults returns the first violation of a program. Jitter and the order of goroutines do not
// depend on the seed, so it may take several runs to repeat one.
func (s selection) playWithFaults(t *testing.T, seed int, seen counts) error {
	points, err := s.play(t, uint64(seed), nil, seen)
	random := rand.New(rand.NewPCG(uint64(seed), 1))
	if s.stride > 0 {
		for point := random.IntN(s.stride); err == nil && point < points; point += s.stride {
			for _, faults := range s.plansAt(point, random) {
				if err == nil {
					_, err = s.play(t, uint64(seed), faults, seen)
				}
			}
		}
	}
	for mix := 0; err == nil && mix < s.mixes; mix++ {
		faults := plan{}
		for range choose(random, 2, 4, 8) {
			faults[random.IntN(points+4)] = choose(random, crash, partition, delay, shutdown, shutdown, cancellation)
		}
		_, err = s.play(t, uint64(seed), faults, seen)
	}
	return err
}

// coverage has what even the quick form must reach, so that it cannot pass by doing nothing.
var coverage = []string{
	"crash before a write", "crash after a write", "crash before a commit", "crash during a commit", "crash after a commit",
	"attempt waiting", "attempt released", "attempt lost", "attempt cancelled", "attempt failed", "attempt completed",
	"received sql", "received once", "received limited", "received signal", "received child", "received cleanup",
	"called question", "gave_up sql", "failed timeout", "continue plain", "continue from a call", "continue 2",
}

func TestGeneratedWorkflows(t *testing.T) { selected(t).run(t, coverage) }

func TestGeneratedWorkflows_Rerun(t *testing.T) {
	s := selected(t)
	s.reruns = true
	if !isSelectedByHand() {
		s.stride = 0 // most points precede the repair, and the other test crashes those
	}
	s.run(t, []string{"continue with a rerun", "rerun failure", "rerun result", "rerun interrupted", "kept gave_up", "kept failed", "continue 2"})
}

func TestGeneratedWorkflows_FailedUndo(t *testing.T) {
	s := selected(t)
	s.undoes = true
	if !isSelectedByHand() {
		s.stride = 0 // as for other reruns
	}
	s.run(t, []string{"undo after failed", "undo after cancelled", "rerun failure", "rerun interrupted"})
}

func TestGeneratedWorkflows_KeptInMemory(t *testing.T) {
	s := selected(t)
	s.keeps = true
	if !isSelectedByHand() {
		s.count /= 2
		s.mixes = 1
		s.stride = 0 // a crash leaves nothing in memory
	}
	s.run(t, []string{"resumed", "resumed after another worker", "continue plain", "continue 2"})
	s.reruns = true
	s.run(t, []string{"resumed", "continue with a rerun"})
}

func (s selection) run(t *testing.T, coverage []string) {
	seen := counts{}
	for seed := s.first; seed < s.first+s.count; seed++ {
		if err := s.playWithFaults(t, seed, seen); err != nil {
			t.Errorf("%vTo repeat it, set %s=%d,1,%d,%d", err, seedsVariable, seed, s.stride, s.mixes)
		}
	}
	t.Logf("%+v: %v", s, seen)
	for _, name := range coverage {
		if seen[name] == 0 && !isSelectedByHand() {
			t.Errorf("no trial has covered %q", name)
		}
	}
}
