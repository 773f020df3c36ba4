package cluster

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestPropose_WaitingClaimSharesEntryWithRegistration(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, nil)
		n, count := c.leader(), 0
		applied := func() (index uint64) {
			n.replica.machine.Read(func(v fsm.View) { index = v.Position().Index })
			return index
		}
		// The claim may not be waiting yet, or may miss the entry on a busy machine.
		c.eventually("a job that is leased in the entry that registers it", func() bool {
			count++
			id, claimed := fmt.Sprint("job-", count), make(chan []registry.ClaimedProcess)
			go func() {
				request := workerClaim("w", "email")
				request.WaitMs = registry.MaxClaimWaitMs
				claims, err := n.ClaimNext(t.Context(), request)
				if err != nil {
					t.Error(err)
				}
				claimed <- claims
			}()
			c.register(fmt.Sprint("other-kind-", count))
			before := applied()
			job := registration(id)
			job.Identity.Kind = "email"
			if _, err := n.RegisterProcess(t.Context(), job); err != nil {
				t.Fatal(err)
			}
			if claims := <-claimed; len(claims) != 1 || claims[0].Record.ID != id {
				t.Fatalf("the claim returns %+v", claims)
			}
			return applied() == before+1
		})
	})
}
