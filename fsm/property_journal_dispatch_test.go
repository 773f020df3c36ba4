package fsm_test

import (
	"context"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestJournalDispatchAgreesWithTheModel passes one job among workers with and without a language.
func TestJournalDispatchAgreesWithTheModel(t *testing.T) {
	const id = "job"
	seen := newReach()
	rapid.Check(t, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		do := func(t *rapid.T, c *call) {
			h.tick(t)
			h.runBatch(t, []*call{c})
		}
		do(t, write(model.RegisterProcess{Registration: registry.ProcessRegistration{
			ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
			Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "mail"},
			EventTypes: []registry.ProcessEventType{declare("work.step", registry.EventSemanticsSpec{})},
		}}))
		fence := func() *registry.Fence {
			lease := h.model.Processes[id].Lease
			return &registry.Fence{LeaseToken: lease.Token, FencingToken: lease.Fencing}
		}
		claim := func(t *rapid.T) {
			language := pick(t, []string{"go", "", "python"}, "language")
			do(t, claimNextCall(model.ClaimNext{Owner: owners[0], TTLMs: 60_000, Limit: 1, Start: true, Language: language}))
		}
		t.Repeat(map[string]func(*rapid.T){
			"a claim": claim, "another claim": claim,
			"a claim by ID": func(t *rapid.T) { do(t, h.claimCall(t, id)) },
			"an entry": func(t *rapid.T) {
				entry := pick(t, [][2]string{
					{"work.outcome:a/", `{"kind":"result","value":1}`}, {"work.note:", `{"kind":"trace"}`}, {"work.note:turns:", `{"kind":"turns","write":1}`},
				}, "entry")
				op := stepEntry(id, entry[0]+pick(t, stepPaths, "name"), entry[1])
				if h.model.Processes[id].Lease.Held && !rarely(t, "without a fence") {
					op.Fence = fence()
				}
				do(t, write(op))
			},
			"a release": func(t *rapid.T) {
				outdated := &registry.RunFailure{Code: "journal_outdated", Message: "m"}
				retry := pick(t, []registry.Retry{{Failure: outdated, Uncounted: true}, {}, {Unstarted: true}, {Failure: outdated}}, "retry")
				do(t, write(model.ReleaseForRetry{Completion: registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: fence().LeaseToken}, Retry: retry}))
			},
			"an operator's release": func(t *rapid.T) {
				do(t, write(model.UpdateProcess{ProcessID: id, Change: registry.ProcessUpdate{NotBefore: new(registry.Moment), Lenient: rarely(t, "lenient")}}))
			},
			"the job finishes or restarts": func(t *rapid.T) {
				how := registry.Continuation{Restart: true}
				if h.model.Processes[id].State == registry.StateRunning && rarely(t, "finishes") {
					do(t, write(model.CompleteProcess{ProcessID: id, Output: registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}}))
				} else if p := h.model.Processes[id]; p.State != registry.StateRunning && !p.Lease.Held {
					do(t, made(model.ContinueProcess{ProcessID: id, How: how, By: registry.Author{Unverified: true}}, func(ctx context.Context, r *decide.Registry) model.Answer {
						return recorded(unserialized(r).ContinueProcess(ctx, id, how))
					}))
				}
			},
			"a replica is restored": func(t *rapid.T) { h.follower = h.rebuild(t, saved{h.log.machine.Snapshot(), len(h.records)}) },
			"": func(t *rapid.T) {
				h.check(t)
				record, err := h.registry.GetProcess(context.Background(), id)
				h.same(t, model.GetProcess{ProcessID: id}, recorded(record, err))
				seen.seen("journal " + record.Runs.Journal)
			},
		})
	})
	t.Logf("%d states with turns, %d with a trace", seen.counts["journal turns"], seen.counts["journal trace"])
}
