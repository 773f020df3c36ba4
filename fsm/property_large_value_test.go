package fsm_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// largeValues are few, so that a process often has several objects with the same bytes.
var largeValues = []registry.LargeValue{{Size: 2 << 20, SHA256: strings.Repeat("a", 64)}, {Size: 3 << 20, SHA256: strings.Repeat("b", 64)}}

func (h *harness) uploadCall(t *rapid.T, _ string) *call {
	value := pick(t, largeValues, "value")
	c := made(model.BeginUpload{}, nil)
	c.run = func(ctx context.Context, r *decide.Registry) model.Answer {
		_, err := r.BeginUpload(ctx, value)
		h.uploads = append(h.uploads, c.op.(model.BeginUpload)) // which now has the leader's choices
		return done(err)
	}
	return c
}

// receipt draws the reference of an upload: mostly the latest, and at times a used or forged one.
func (h *harness) receipt(t *rapid.T) *registry.LargeValue {
	value := h.uploads[len(h.uploads)-1].Value
	if sometimes(t, "any upload") {
		value = pick(t, h.uploads, "upload").Value
	}
	if rarely(t, "forged") {
		value.Size++
	}
	return &value
}

// largeInputCall draws a registration, which may be merged into the other job.
func (h *harness) largeInputCall(t *rapid.T, id string) *call {
	r := job(id)
	r.LargeInput = h.receipt(t)
	r.Input.Metadata = r.LargeInput.Placeholder()
	switch pick(t, []string{"debounce", "none", "debounce", "unique"}, "key") {
	case "debounce":
		r.Debounce = debounceKeys[0]
	case "unique":
		r.Unique = uniqueKeys[0]
	}
	return write(model.RegisterProcess{Registration: r})
}

func (h *harness) largeStepCall(t *rapid.T, id string) *call {
	large := h.receipt(t)
	op := stepEntry(id, "work.outcome:"+pick(t, streamSources, "path"), fmt.Sprintf(`{"kind":"result","value":%s}`, large.Placeholder()))
	op.Request.Large, op.Fence = large, h.fence(t, id)
	return write(op)
}

func (h *harness) largeResultCall(t *rapid.T, id string) *call {
	if len(h.leases) == 0 {
		return h.claimLargeCall(t, id)
	}
	lease, large := h.lease(t, id), h.receipt(t)
	return finishCall(model.FinishProcesses{Ends: []registry.ProcessEnd{{
		ProcessID: lease.ProcessID, Fence: *lease.Fence(), LargeResult: large,
		Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: large.Placeholder()},
	}}})
}

func (h *harness) largeContinueCall(t *rapid.T, id string) *call {
	p := h.model.Processes[h.such(t, id, func(p *model.Process) bool { return unfinished(p) && p.Lease.Held })]
	if p == nil || !p.Lease.Held {
		return h.claimLargeCall(t, id)
	}
	op := model.ContinueAsNew{ProcessID: p.Registration.ID, Input: registry.JSON(`2`), Fence: fenceOf(p)}
	if rapid.Bool().Draw(t, "large input") {
		op.LargeInput = h.receipt(t)
		op.Input = op.LargeInput.Placeholder()
	}
	return continueAsNewCall(op)
}

func (h *harness) claimLargeCall(t *rapid.T, _ string) *call {
	return claimNextCall(model.ClaimNext{Owner: pick(t, owners, "owner"), TTLMs: 1000, Limit: 2, LargeValues: !sometimes(t, "an older worker")})
}

func (h *harness) forgetValuesCall(t *rapid.T, _ string) *call {
	op := model.ForgetValues{IDs: slices.Sorted(maps.Keys(h.model.Values)), BeforeMs: h.model.ClockMs + 1 - pick(t, []uint64{1, 0, 1000}, "age")}
	return h.commandCall(op, &fsm.ForgetValues{IDs: op.IDs, BeforeMs: op.BeforeMs})
}

var largeValueGenerators = []generator{
	{"upload", 6, (*harness).uploadCall},
	{"large input", 4, (*harness).largeInputCall},
	{"large step", 3, (*harness).largeStepCall},
	{"large result", 3, (*harness).largeResultCall},
	{"continue as new", 3, (*harness).largeContinueCall},
	{"claim next", 3, (*harness).claimLargeCall},
	{"next stage", 4, (*harness).nextStageCall},
	{"batch", 2, (*harness).batchCall},
	{"forget values", 1, (*harness).forgetValuesCall},
}

// checkValues compares the row of each upload, and the value at each place that can have one.
func (h *harness) checkValues(t *rapid.T) {
	h.log.machine.Read(func(v fsm.View) {
		for _, upload := range h.uploads {
			row, exists := v.Value(upload.ID)
			want, wanted := h.model.Values[upload.ID]
			if exists != wanted || row.ProcessID != want.ProcessID || row.SinceMs != want.SinceMs || (row.Secret == "") != (want.Receipt == "") {
				t.Fatalf("upload %s has the row %+v, and in the model %+v", upload.ID, row, want)
			}
			h.reach.seenIf("a forgotten value", !exists)
			h.reach.seenIf("a released value", exists && want.ProcessID == "" && want.Receipt == "")
		}
		for id, p := range h.model.Processes {
			for _, life := range []uint64{0, p.FirstLife} {
				for _, entry := range []string{"input", "result", "1", "2"} {
					at := registry.ValueLocation{ProcessID: id, Entry: entry, Life: life}
					row, err := v.ValueAt(nil, at)
					want := h.model.ValueAt(at)
					if (err == nil) != (want != nil) || want != nil && (row.SHA256 != want.SHA256 || row.ProcessID != id) {
						t.Fatalf("%+v has %+v, %v, and in the model %+v", at, row, err, want)
					}
					h.reach.seenIf("a value at "+entry, want != nil)
				}
			}
		}
	})
}

// TestLargeValues_AgreeWithModel presents receipts in writes that are stored, repeated, merged,
// rejected and undone, and deletes the jobs that own the values.
func TestLargeValues_AgreeWithModel(t *testing.T) {
	seen := newReach()
	wanted := map[string][]string{
		"a":                 {"forgotten value", "released value", "value at input", "value at result", "value at 1"},
		"RegisterProcess":   {"NotFound"},
		"ContinueAsNew":     {"changed", "NotFound"},
		"ClaimProcessLease": {"Unsupported"},
		"Undone":            {"RegisterProcess", "AppendEvent"},
	}
	seen.check(t, wanted, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.ids, h.generators, h.weighted = []string{"j", "k", "l"}, largeValueGenerators, weighted(largeValueGenerators)
		h.runBatch(t, []*call{h.uploadCall(t, "")})
		calls := func(t *rapid.T) {
			for range pick(t, []int{8, 1, 16}, "calls") {
				h.tick(t)
				h.runBatch(t, []*call{h.drawCall(t, pick(t, h.ids, "job"))})
				h.checkState(t)
				h.checkValues(t)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"calls": calls, "more calls": calls, "a new leader starts from a snapshot": h.restartLeader, "": h.checkValues,
		})
		h.check(t)
	})
}
