package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func withEffect(id string, effect StepEffect) *AppendEvent {
	body := note(id, "1", "")
	body.Effect = &effect
	return body
}

func stepFails(id, step string, attempts uint64) *AppendEvent {
	return withEffect(id, StepEffect{Failing: &registry.StepFailure{Step: step, Code: "down", Message: "no route", Attempts: attempts}})
}

// continued fails a process and begins its next life.
func (r *rig) continued(next NextLife) registry.ProcessRecord {
	next.Revision = r.must(completion(next.ProcessID, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled})).Process.revision
	return r.must(&ContinueProcesses{Lives: []NextLife{next}}).Process.Record()
}

func TestTheGoldenSnapshotOfFormat3RestoresForEver(t *testing.T) {
	r := goldenLaterState(t)
	r.must(&RaiseFormat{Format: 3, Version: "v0.3.0"})
	r.submit("steps", "steps-1")
	r.must(withEffect("steps-1", StepEffect{Warning: "in the earlier life"}))
	r.continued(NextLife{ProcessID: "steps-1", Discards: true})
	r.must(stepFails("steps-1", "order/charge", 2))
	r.must(withEffect("steps-1", StepEffect{Warning: "a signal was skipped"}))
	r.must(withInput("large-1", r.upload("input")))
	writer := &streamRig{rig: r}
	r.submit("agent", "p")
	writer.lease()
	writer.write(begins("answer", "Hello"))
	r.must(outcomeOf("answer", true))
	r.must(largeStep("p", "k", r.upload("step")))
	for _, body := range broughtBy(3) {
		r.golden(Command{Body: body})
	}
	m := restored(t, goldenFile(t, 3, goldenSnapshot, write(t, r.m.Snapshot())))
	want(t, "hash of the restored state", hashOfSnapshot(t, m.Snapshot()), r.hash())
	want(t, "bytes of the restored state", m.state.bytes, r.m.state.bytes)
}

func TestTheEpochChangesOnlyWhenStepsAreDiscarded(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 2})
	r.submit("mail", "p")
	first := r.m.Process("p").Life
	epochAfter := func(next NextLife) (epoch, life uint64) {
		next.ProcessID = "p"
		record := r.continued(next)
		return record.PastLives[len(record.PastLives)-1].Epoch, record.Life
	}
	epoch, _ := epochAfter(NextLife{Restart: true})
	want(t, "stored epoch in format 2", epoch, 0)

	r.must(&RaiseFormat{Format: 3})
	for range registry.MaxPastLives + 2 { // the first life drops off the record
		epoch, _ = epochAfter(NextLife{})
		want(t, "epoch after a plain continue", epoch, first)
	}
	for _, next := range []NextLife{{Discards: true}, {Restart: true}} {
		epoch, life := epochAfter(next)
		want(t, "epoch after steps were discarded", epoch, life)
		epoch, _ = epochAfter(NextLife{})
		want(t, "epoch after the next plain continue", epoch, life)
	}
}

func TestAStepThatKeepsFailingNeedsAttention(t *testing.T) {
	backoff := registry.Moment{AfterMs: 60_000}
	for name, c := range map[string]struct {
		attempts uint64
		parking  *registry.Parking
		want     bool
	}{
		"two failures":                      {2, &registry.Parking{Until: backoff}, false},
		"three, in its backoff":             {3, &registry.Parking{Until: backoff}, true},
		"three, in the worker":              {3, nil, true},
		"three, beside a wait for a signal": {3, &registry.Parking{Until: backoff, EventTypes: []string{"note"}, AfterSequence: 9}, true},
		"three, and no retry to come":       {3, &registry.Parking{EventTypes: []string{"note"}, AfterSequence: 9}, false},
	} {
		r := newRig(t)
		r.must(&RaiseFormat{Format: 3})
		r.submit("mail", "p")
		r.must(claim("p", 30_000, "token"))
		r.must(stepFails("p", "charge", c.attempts))
		r.must(stepFails("p", "notify", 1))
		if c.parking != nil {
			r.must(&Park{ProcessID: "p", LeaseToken: "token", Parking: *c.parking})
		}
		s := r.m.state
		p, _ := s.processes.Get("p")
		want(t, name+": needs attention", s.needsLook(p, s.ClockMs), c.want)
		want(t, name+": failed attempts of the job", p.runs().Failures, 0)
	}
}

func TestFailingStepsAndWarningsCountTowardsMemory(t *testing.T) {
	plain, failing := newRig(t), newRig(t)
	for _, r := range []*rig{plain, failing} {
		r.must(&RaiseFormat{Format: 3})
		r.submit("mail", "p")
	}
	both := func(effect *AppendEvent) (more int) {
		plain.must(note("p", "1", ""))
		failing.must(effect)
		return failing.m.state.bytes - plain.m.state.bytes
	}
	if more := both(stepFails("p", "charge", 1)); more < len("charge"+"down"+"no route") {
		t.Errorf("a failing step takes %d bytes", more)
	}
	want(t, "bytes left by a settled step", both(withEffect("p", StepEffect{Settled: []string{"charge"}})), 0)
	if more := both(withEffect("p", StepEffect{Warning: "skipped"})); more < len("skipped") {
		t.Errorf("a warning takes %d bytes", more)
	}
}
