package memory_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// TestLongPollsWakeByHandlerVersion: the older worker has waited longer. No time passes, so only a wakeup
// can end a poll.
func TestLongPollsWakeByHandlerVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r := memory.New()
		poll := func(version uint32) <-chan []registry.ClaimedProcess {
			got := make(chan []registry.ClaimedProcess, 1)
			go func() {
				claims, _ := r.ClaimNext(ctx, registry.ClaimNextRequest{
					Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 60_000, Limit: 1, Kinds: []string{"email"}, WaitMs: 60_000,
					HandlerVersions: []registry.HandlerVersion{{Kind: "email", Version: version}},
				})
				got <- claims
			}()
			synctest.Wait()
			return got
		}
		_, err := r.RegisterProcess(ctx, registry.ProcessRegistration{
			ID: "job", Identity: registry.ProcessIdentity{Kind: "email"}, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
		})
		if err != nil {
			t.Fatal(err)
		}
		lease := (<-poll(2))[0].Lease
		older, newer := poll(1), poll(2)
		if err := r.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: "job", LeaseToken: lease.LeaseToken}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if len(older) != 0 || len(newer) != 1 || len(<-newer) != 1 {
			t.Error("only the poll of the newer worker should have ended, with the job")
		}
	})
}
