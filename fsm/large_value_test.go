package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func newValueRig(t *testing.T) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 3})
	return r
}

// upload returns the reference of a new upload, whose ID and hash are both name.
func (r *rig) upload(name string) *registry.LargeValue {
	r.must(&BeginUpload{ID: name, Secret: "secret", Size: 5, SHA256: name})
	return &registry.LargeValue{Size: 5, SHA256: name, Receipt: name + ".secret"}
}

func withInput(id string, large *registry.LargeValue) *RegisterProcess {
	body := work(id, "job", registry.Rerunnable)
	body.Registration.LargeInput = large
	return body
}

func largeStep(id, key string, large *registry.LargeValue) *AppendEvent {
	body := note(id, "1", key)
	body.Large = large
	return body
}

// owns checks which values belong to processes, here and on a replica.
func (r *rig) owns(expected string) {
	r.Helper()
	for _, r := range []*rig{r, r.replica()} {
		var got []string
		r.m.Read(func(v View) {
			for row := range v.Values() {
				got = append(got, row.ProcessID+":"+row.Key())
			}
		})
		want(r, "the owned values", strings.Join(got, " "), expected)
	}
}

func (r *rig) valueAt(id, entry string, life uint64) (found string) {
	r.m.Read(func(v View) {
		row, _ := v.ValueAt(nil, registry.ValueLocation{ProcessID: id, Entry: entry, Life: life})
		found = row.ID
	})
	return found
}

func TestAReceiptGivesAValueToOneProcess(t *testing.T) {
	r := newValueRig(t)
	input := r.upload("in")
	for _, forged := range []registry.LargeValue{
		{Size: 5, SHA256: "in", Receipt: "in.guess"}, {Size: 5, SHA256: "in", Receipt: "in."}, {Size: 6, SHA256: "in", Receipt: input.Receipt}, {Size: 5, SHA256: "x", Receipt: "x.secret"},
	} {
		want(t, "the field", r.refused(r.do(withInput("p", &forged)), registry.CodeNotFound).Fields.Field, registry.FieldReceipt)
	}
	batch, _ := NewBatch([]Command{{Body: withInput("p", input)}, {Body: note("nobody", "1", "")}})
	r.refused(r.do(batch), registry.CodeBatchRefused)
	r.owns("")

	want(t, "the reference", *r.must(withInput("p", input)).Process.Record().LargeInput, registry.LargeValue{Size: 5, SHA256: "in"})
	r.must(withInput("p", input))
	r.refused(r.do(withInput("q", input)), registry.CodeNotFound)
	r.refused(r.do(withInput("q", &registry.LargeValue{Size: 5, SHA256: "in", Receipt: "in."})), registry.CodeNotFound)

	step := r.upload("step")
	r.refused(r.fenced(largeStep("p", "k", step), &registry.Fence{LeaseToken: "stale", FencingToken: 1}), registry.CodeFenced)
	r.must(largeStep("p", "k", step))
	r.must(largeStep("p", "k", r.upload("repeat")))
	end := completion("p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")})
	end.Large = r.upload("out")
	want(t, "the result", r.must(end).Process.Record().LargeResult.SHA256, "out")
	r.owns("p:c1/in p:c1/out p:c1/step")
	for entry, id := range map[string]string{"input": "in", "1": "step", "2": "out", "result": "out", "0": "", "3": "", "step": ""} {
		want(t, "the value at "+entry, r.replica().valueAt("p", entry, 0), id)
	}
}

// Covers G19.
func TestAValueIsForgottenOnlyAfterItsProcessAndItsGracePeriod(t *testing.T) {
	r := newValueRig(t)
	r.must(withInput("p", r.upload("in")))
	unused := r.upload("unused")
	forget := func(beforeMs uint64) (left []string) {
		r.must(&ForgetValues{IDs: []string{"in", "unused"}, BeforeMs: beforeMs})
		return r.m.state.values.rows.Keys()
	}
	r.tick(1000)
	want(t, "the rows", slices.Equal(forget(never), []string{"in"}), true)
	r.refused(r.do(withInput("q", unused)), registry.CodeNotFound)

	r.must(completion("p", canceled))
	r.prune(never)
	r.owns("")
	want(t, "the rows in the grace period", len(forget(r.position().ClockMs)), 1)
	want(t, "the rows after it", len(forget(never)), 0)
	want(t, "their bytes", r.m.state.values.bytes, 0)
}

func TestADebouncedInputReplacesTheLargeOne(t *testing.T) {
	r := newValueRig(t)
	submit := func(id string, large *registry.LargeValue) *registry.LargeValue {
		body := withInput(id, large)
		body.Registration.Debounce = &registry.DebounceKey{Key: "k", PeriodMs: 1}
		r.tick(10)
		return r.must(body).Process.largeInput
	}
	submit("p", nil)
	want(t, "the input", submit("second", r.upload("a")).SHA256, "a")
	r.tick(10)
	want(t, "the grants to a released worker", r.granted(1), "")
	want(t, "the input", submit("third", r.upload("b")).SHA256, "b")
	r.owns("p:c1/b")
	want(t, "the input", submit("fourth", nil), nil)
	r.owns("")
	r.tick(10)
	want(t, "the grants to a released worker", r.granted(1), "p")
}

func TestBothGenerationsReadTheirValues(t *testing.T) {
	r := newValueRig(t)
	earlier := r.must(withInput("p", r.upload("in"))).Process.life
	r.must(largeStep("p", "1", r.upload("dropped")))
	r.must(largeStep("p", "2", r.upload("kept")))
	r.continued(NextLife{ProcessID: "p", Kept: []byte{0b10}})
	r = r.replica()
	want(t, "the values", r.valueAt("p", "input", 0)+" "+r.valueAt("p", "1", 0)+" "+r.valueAt("p", "1", earlier), "in kept dropped")
}

func TestOnlyAClaimThatReadsLargeValuesGetsThem(t *testing.T) {
	for _, startedFirst := range []bool{false, true} {
		r := newValueRig(t)
		r.must(limitOf("tenant/", running(10)))
		r.must(withInput("input", r.upload("in")))
		r.submit("job", "step plain", "tenant/a")
		r.must(largeStep("step", "k", r.upload("step")))
		for _, r := range []*rig{r.replica(), r} {
			grant := func(largeValues bool, kinds ...string) (ids string) {
				body := claimFor(1, kinds...)
				body.StartedFirst, body.LargeValues = startedFirst, largeValues
				for _, claim := range r.must(body).Claims {
					r.must(completion(claim.Process.id, canceled))
					r.must(release(claim.Process.id, "t"))
					ids += claim.Process.id
				}
				return ids
			}
			r.refused(r.do(claim("step", 1000, "t")), registry.CodeUnsupported)
			want(t, "the first grant", grant(false, "job"), "plain")
			want(t, "the second", grant(false), "")
			r.m.Read(func(v View) {
				want(t, "ready for a released worker", v.AnyReady(nil), false)
				want(t, "ready for another", v.WithLargeValues().AnyReady(nil), true)
			})
			want(t, "the other grants", grant(true)+" "+grant(true, "job"), "input step")
		}
	}
}

func TestAWatchEndsBeforeALargeValueThatItCannotRead(t *testing.T) {
	r := newValueRig(t)
	r.submit("job", "p")
	r.must(note("p", "1", ""))
	r.must(largeStep("p", "k", r.upload("step")))
	page, _ := r.watch(registry.EventWatch{ProcessID: "p"})
	want(t, "the events before it, with more to come", len(page.Events) == 1 && page.More, true)
	_, err := r.watch(registry.EventWatch{ProcessID: "p", After: registry.EventCursor{Sequence: 1}})
	wantCode(t, "the next page", err, registry.CodeUnsupported)
	page, _ = r.watch(registry.EventWatch{ProcessID: "p", LargeValues: true})
	want(t, "the events with LargeValues", len(page.Events), 2)
}

func TestUploads_ByCaller(t *testing.T) {
	r := newValueRig(t)
	begin := func(id, by string) {
		r.command(Command{Caller: &Caller{Name: by}, Body: &BeginUpload{ID: id, Secret: "secret"}})
	}
	begin("format-3", "b")
	r.must(&RaiseFormat{Format: 4})
	begin("1", "b")
	begin("2", "a")
	begin("used", "a")
	r.must(withInput("p", &registry.LargeValue{Receipt: "used.secret"}))
	undone, _ := NewBatch([]Command{{Body: withInput("q", &registry.LargeValue{Receipt: "1.secret"})}, {Body: note("nobody", "1", "")}})
	r.refused(r.do(undone), registry.CodeBatchRefused)
	for _, r := range []*rig{r, r.replica()} {
		var got []string
		r.m.Read(func(v View) {
			for row := range v.Uploads("", 0) {
				got = append(got, row.By+":"+row.ID)
			}
		})
		want(t, "the uploads", strings.Join(got, " "), ":format-3 a:2 b:1")
	}
}
