package fsm_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// raiseFormat raises the format on both sides. A lower one changes nothing.
func (h *harness) raiseFormat(t *rapid.T, format uint32) {
	h.run(t, &fsm.RaiseFormat{Format: format})
	third := h.position().Format >= 3
	h.model.Remembers, h.model.ShowsSteps, h.model.KeepsDelays, h.model.HasTrees = true, third, third, third
	h.model.Reserves = third
	h.model.ProtectsCleanup = h.position().Format >= 4
	h.model.KeepsRelied = h.position().Format >= 4
	h.model.HasVersions = h.position().Format >= 4
	h.model.HasWorkflows = h.position().Format >= 5
	h.model.MergesLabels = h.position().Format >= 8
	if h.position().Format >= 8 {
		h.model.MarkLocks()
	}
}

// stepPaths has more paths than a record lists. Some lie inside others, and some only look as if
// they did.
var stepPaths = []string{"a", "a/b", "a/b/c", "ab", "a%2Fb", "100%25", "c", "d", "e", "f", "g", "h", "i"}

// entryCall draws an append to the journal of a job, written out as spec 9.2 has it.
func (h *harness) entryCall(t *rapid.T, id string) *call {
	path, n := pick(t, stepPaths, "path"), rapid.IntRange(1, 4).Draw(t, "number")
	failure := fmt.Sprintf(`{"code":%q,"message":%q}`, pick(t, []string{"down", "", strings.Repeat("c", 300)}, "code"),
		pick(t, []string{"no route", "timeout", strings.Repeat("€", 200)}, "message"))
	retry := [2]string{fmt.Sprintf("work.retry:%d:%s", n, path), fmt.Sprintf(`{"kind":"retry","attempts":%d,"error":%s}`, n, failure)}
	entry := pick(t, append(slices.Repeat([][2]string{retry}, 10), [][2]string{
		{"work.outcome:" + path, `{"kind":"result","value":1}`},
		{"work.outcome:" + path, `{"kind":"failure","error":` + failure + `}`},
		{fmt.Sprintf("work.step:%d:%s", n, path), `{"value":1}`},
		{retry[0], `{"kind":"retry","delay_ms":5}`},
		{retry[0], `{"kind":"retry","error":7}`},
		{"work.start:" + path, `{"kind":"timer"}`},
		{"work.note:" + path, `{"kind":"warning","error":` + failure + `}`},
		{"work.note:" + path, `{"kind":"skipped","error":` + failure + `}`},
	}...), "entry")
	op := model.AppendEvent{ProcessID: id, Request: registry.ProcessEventAppendRequest{
		EventType: "work.step", Payload: registry.JSON(entry[1]), Replay: &registry.Replay{Key: entry[0]},
	}}
	if rarely(t, "not as a worker would") {
		if rapid.Bool().Draw(t, "fenced") {
			op.Fence = &registry.Fence{LeaseToken: "stale", FencingToken: 1}
		} else {
			op.Request.EventType = "other"
		}
	}
	return write(op)
}

// TestStepsAgreeWithTheModel appends journal entries, alone and in batches, before and after the
// raise to format 3. Like a worker, it waits for each call before it makes the next.
func TestStepsAgreeWithTheModel(t *testing.T) {
	seen := newReach()
	rapid.Check(t, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, pick(t, []uint32{fsm.NewestFormat, fsm.NewestFormat, 2}, "format"))
		h.generators = []generator{{"entry", 1, (*harness).entryCall}}
		h.weighted = weighted(h.generators)
		do := func(t *rapid.T, c *call) {
			h.tick(t)
			h.runBatch(t, []*call{c})
		}
		const id = "job"
		do(t, write(model.RegisterProcess{Registration: registry.ProcessRegistration{
			ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
			Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "mail"},
			EventTypes: []registry.ProcessEventType{{Name: "other", PayloadSchema: registry.JSON(`{}`)}, {Name: "work.step", PayloadSchema: registry.JSON(`{}`)}},
		}}))
		entries := func(t *rapid.T) {
			for range pick(t, []int{1, 4, 16}, "entries") {
				do(t, h.entryCall(t, id))
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"entries": entries, "more entries": entries,
			"a batch": func(t *rapid.T) { do(t, h.batchCall(t, id)) },
			"an attempt fails": func(t *rapid.T) {
				do(t, h.claimCall(t, id))
				do(t, h.retryCall(t, id))
			},
			"the job finishes or restarts": func(t *rapid.T) {
				if h.model.Processes[id].State == registry.StateRunning {
					do(t, write(model.CompleteProcess{ProcessID: id, Output: registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}}))
				} else if how := (registry.Continuation{Restart: true}); h.model.ShowsSteps {
					do(t, made(model.ContinueProcess{ProcessID: id, How: how, By: registry.Author{Unverified: true}}, func(ctx context.Context, r *decide.Registry) model.Answer {
						return recorded(unserialized(r).ContinueProcess(ctx, id, how))
					}))
				}
			},
			"the format is raised": func(t *rapid.T) { h.raiseFormat(t, fsm.NewestFormat) },
			"a replica is restored": func(t *rapid.T) {
				h.follower = h.rebuild(t, saved{h.log.machine.Snapshot(), len(h.records)})
			},
			"": func(t *rapid.T) {
				h.check(t)
				record, err := h.registry.GetProcess(context.Background(), id)
				h.same(t, model.GetProcess{ProcessID: id}, recorded(record, err))
				for _, filter := range []registry.ProcessListFilter{{Stuck: true}, {Code: "down"}} {
					page, err := h.registry.ListProcesses(context.Background(), filter, registry.PageRequest{})
					h.same(t, model.ListProcesses{Filter: filter}, answerOf(err, func(a *model.Answer) { a.Records = page.Items }))
				}
				seen.seen(fmt.Sprint(len(record.Runs.FailingSteps), " failing steps"))
				seen.seen(fmt.Sprint(len(record.Runs.Warnings), " warnings"))
			},
		})
	})
	t.Logf("%d states with a full list of steps, %d of warnings", seen.counts["8 failing steps"], seen.counts["4 warnings"])
}
