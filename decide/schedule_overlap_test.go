package decide

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// minutes lets a worker declare a schedule for some minutes, and returns how many jobs it got.
func (r *scheduleRig) minutes(count int, spec registry.ScheduleSpec) int {
	for range count {
		r.pass(time.Minute)
		r.declare(spec)
		r.run()
	}
	return len(r.newJobs())
}

func (r *scheduleRig) claimAll() (ids []string) {
	r.work(true)
	ids, r.taken = r.taken, nil
	return ids
}

// end finishes a job and releases its lease.
func (r *scheduleRig) end(id string, kind registry.OutputKind) {
	output := registry.ProcessAwaitOutput{Kind: kind, Value: registry.JSON("1"), Class: registry.ClassExecution, Code: "down"}
	lease, err := r.GetProcessLease(r.t.Context(), id)
	r.must(nil, err)
	r.must(r.FinishProcesses(r.t.Context(), []registry.ProcessEnd{{ProcessID: id, Output: output, Fence: *lease.Fence()}}))
}

func newOverlapRig(t *testing.T, spec registry.ScheduleSpec) *scheduleRig {
	r := newScheduleRig(t, time.Date(2030, 1, 1, 0, 0, 10, 0, time.UTC))
	r.declare(spec)
	return r
}

func TestAScheduleCreatesOneJobWhileItsJobsAreStopped(t *testing.T) {
	for _, c := range []struct {
		name, key string
		missed    uint64
		// after is how many jobs follow the pause: those that are backfilled, or else the one on time.
		after int
	}{{"a paused kind", "kind/k", 0, 1}, {"a paused limit key", "provider", 5, 5}, {"no concurrency", "", 0, 1}} {
		t.Run(c.name, func(t *testing.T) {
			spec := *specOf("* * * * *")
			spec.Missed, spec.Jobs[0].Registration.LimitKeys = &c.missed, []string{"provider"}
			r, target := newOverlapRig(t, spec), registry.LimitTarget{Key: c.key}
			if c.key == "" {
				target.Key = "provider"
				r.must(nil, r.SetLimit(t.Context(), target, registry.Limit{Running: new(uint64)}))
			} else {
				r.must(nil, r.PauseLimit(t.Context(), target, ""))
			}
			if jobs := r.minutes(30, spec); jobs != 1 {
				t.Errorf("%d jobs were created during the pause, want 1", jobs)
			}
			if record, err := r.schedule(t.Context(), rigKey); err != nil || !strings.Contains(record.Problem, "paused") {
				t.Errorf("the problem is %q: %v", record.Problem, err)
			}
			r.must(nil, r.RemoveLimit(t.Context(), target))
			r.must(nil, r.ResumeLimit(t.Context(), target))
			if jobs := r.minutes(1, spec); jobs != c.after {
				t.Errorf("%d jobs were created after the pause, want %d", jobs, c.after)
			}
			if record, err := r.schedule(t.Context(), rigKey); err != nil || record.Problem != "" {
				t.Errorf("the problem %q remains: %v", record.Problem, err)
			}
		})
	}
}

func TestAScheduleLosesNoRunToAHold(t *testing.T) {
	for _, overlap := range []registry.ScheduleOverlap{registry.OverlapStart, registry.OverlapWait, registry.OverlapSkip} {
		t.Run(overlap.String(), func(t *testing.T) {
			spec := *specOf("*/10 * * * *")
			spec.Overlap = overlap
			r, hold := newOverlapRig(t, spec), registry.LimitTarget{Key: rules.HoldKey}
			r.must(nil, r.PauseLimit(t.Context(), hold, ""))
			jobs := r.minutes(25, spec)
			if claimed := r.claimAll(); len(claimed) > 0 {
				t.Fatalf("%v were dispatched during the hold", claimed)
			}
			// An operator cancels the latest job, because the lost cluster has run it.
			record, err := r.schedule(t.Context(), rigKey)
			r.must(nil, err)
			r.must(r.AppendEvent(t.Context(), record.Last.ProcessID, registry.CancelRequest(record.Last.ProcessID, nil), nil))
			jobs += r.minutes(1, spec)
			if jobs != 2 {
				t.Errorf("two runs have got %d jobs", jobs)
			}
		})
	}
}

func TestContinuedJobsOfAScheduleDoNotOverlap(t *testing.T) {
	for _, c := range []struct {
		name        string
		before, now registry.ScheduleOverlap
	}{
		{"skip", registry.OverlapSkip, registry.OverlapSkip},
		{"wait", registry.OverlapWait, registry.OverlapWait},
		{"jobs from before the policy", registry.OverlapStart, registry.OverlapSkip},
	} {
		t.Run(c.name, func(t *testing.T) {
			spec := *specOf("* * * * *")
			spec.Overlap, spec.Missed = c.before, new(uint64)
			r := newOverlapRig(t, spec)
			var failed []string
			for i := range 3 {
				if i < 2 {
					r.minutes(1, spec)
				} else {
					r.must(r.RunSchedule(t.Context(), rigKey))
				}
				failed = append(failed, r.claimAll()...)
				r.end(failed[i], registry.OutputFailure)
			}
			spec.Overlap = c.now
			r.declare(spec)
			r.newJobs()
			for _, id := range failed {
				r.must(r.ContinueProcess(t.Context(), id, registry.Continuation{}))
			}
			for _, id := range failed {
				if jobs, claimed := r.minutes(1, spec), r.claimAll(); jobs != 0 || len(claimed) != 1 || claimed[0] != id {
					t.Fatalf("%d jobs were created and %v claimed, want none and %s", jobs, claimed, id)
				}
				r.end(id, registry.OutputSuccess)
			}
			if jobs := r.minutes(1, spec); jobs != 1 {
				t.Errorf("%d jobs were created afterwards, want 1", jobs)
			}
		})
	}
}

func TestARunThatHasWaitedForAnOlderJobIsNotMissed(t *testing.T) {
	spec := *specOf("*/10 * * * *")
	spec.Overlap, spec.Missed = registry.OverlapWait, new(uint64)
	for _, c := range []struct {
		name string
		// around surrounds the end of the older job.
		around func(r *scheduleRig, end func())
		jobs   int
	}{
		{"under one leader", func(_ *scheduleRig, end func()) { end() }, 1},
		{"under a new leader", func(r *scheduleRig, end func()) {
			end()
			r.newLeader()
		}, 1},
		{"if the job is pruned at once", func(r *scheduleRig, end func()) {
			end()
			r.pass(time.Millisecond)
			r.prune()
		}, 1},
		{"if it ends late in a pause", func(r *scheduleRig, end func()) {
			r.pause()
			r.pass(2 * time.Minute)
			end()
			r.resume()
		}, 1},
		{"unless it ends early in a pause", func(r *scheduleRig, end func()) {
			r.pause()
			end()
			r.run()
			r.pass(2 * time.Minute)
			r.resume()
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newOverlapRig(t, spec)
			var failed []string
			for i := range 2 {
				r.minutes(10, spec)
				failed = append(failed, r.claimAll()...)
				r.end(failed[i], registry.OutputFailure)
			}
			r.must(r.ContinueProcess(t.Context(), failed[0], registry.Continuation{}))
			r.claimAll()
			if jobs := r.minutes(15, spec); jobs != 0 {
				t.Fatalf("%d jobs were created beside the continued one", jobs)
			}
			c.around(r, func() { r.end(failed[0], registry.OutputSuccess) })
			r.declare(spec)
			r.run()
			if jobs := r.newJobs(); len(jobs) != c.jobs {
				t.Errorf("%d jobs were created afterwards, want %d", len(jobs), c.jobs)
			}
		})
	}
}

func TestEachScheduleHasAnOverlapKeyOfItsOwn(t *testing.T) {
	long, seen := strings.Repeat("ü", registry.MaxIDBytes/4), map[string]bool{}
	for _, key := range []registry.ScheduleKey{{Name: "a/b", Kind: "c"}, {Name: "b", Kind: "c/a"}, {Name: long + "1", Kind: "k"}, {Name: long + "2", Kind: "k"}} {
		row := &fsm.Schedule{Key: key, Set: &registry.ScheduleSpec{Overlap: registry.OverlapSkip}}
		serial := overlapKey(row).Key
		if seen[serial] || len(serial) > registry.MaxKeyBytes {
			t.Errorf("schedule %v has the key %q", key, serial)
		}
		seen[serial] = true
	}
}

func TestAScheduleRejectsKeysThatWouldDefeatItsPolicy(t *testing.T) {
	unique, mixed := *specOf("* * * * *"), *specOf("* * * * *")
	unique.Jobs[0].Registration.Unique = &registry.UniqueKey{Key: "k"}
	mixed.Overlap, mixed.Jobs = registry.OverlapWait, append(mixed.Jobs, mixed.Jobs[0])
	mixed.Jobs[1].Registration.Serial = &registry.SerialKey{Key: "k"}
	r, _ := newTestRegistry(t)
	for _, spec := range []registry.ScheduleSpec{unique, mixed} {
		if _, err := r.SetSchedule(t.Context(), spec); registry.CodeOf(err) != registry.CodeInvalidArgument || !strings.Contains(err.Error(), "key") {
			t.Errorf("SetSchedule returned %v", err)
		}
	}
}
