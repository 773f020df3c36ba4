package decide

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// refusingLog refuses commands with jobs. It is safe for concurrent use.
type refusingLog struct {
	Log
	mu      sync.Mutex
	refusal error
}

func (l *refusingLog) Propose(ctx context.Context, decide Decision) (fsm.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Log.Propose(ctx, func(records Records) (fsm.Command, error) {
		c, err := decide(records)
		if body, ok := c.Body.(*fsm.ChangeSchedule); ok && err == nil && len(body.Jobs) > 0 && l.refusal != nil {
			err = l.refusal
		}
		return c, err
	})
}

// TestAJobThatIsRefused: a time waits if the refusal may pass, and else it is settled.
func TestAJobThatIsRefused(t *testing.T) {
	r, log := newTestRegistry(t)
	refusing := &refusingLog{Log: log}
	r = Through(r, func(Log) Log { return refusing })
	key := registry.ScheduleKey{Name: "s", Kind: "k"}
	if set, err := r.SetSchedule(registry.WithAuthor(t.Context(), "ann"), *specOf("@every 1s")); err != nil || set.SetBy != (registry.Author{Name: "ann", Unverified: true}) {
		t.Fatalf("%+v (%v)", set, err)
	}
	run := func(code registry.Code) (registry.ScheduleRecord, error) {
		log.stamp += 1000
		refusing.refusal = nil
		if code != 0 {
			refusing.refusal = registry.Errorf(code, registry.Fields{}, "no room")
		}
		_, err := r.RunSchedules(t.Context())
		record, _ := r.schedule(t.Context(), key)
		return record, err
	}
	first, err := run(registry.CodeQuotaExceeded)
	if registry.CodeOf(err) != registry.CodeQuotaExceeded || first.NextMs != log.stamp {
		t.Errorf("a full quota: %v, the next time is %d at %d", err, first.NextMs, log.stamp)
	}
	if _, err := r.PauseSchedule(t.Context(), key, ""); err != nil {
		t.Errorf("a pause while a job is due, and there is no room for it: %v", err)
	}
	if _, err := r.ResumeSchedule(t.Context(), key); err != nil {
		t.Error(err)
	}
	if record, err := run(registry.CodeTooLarge); err != nil || record.Problem != "no room" || record.NextMs != log.stamp+1000 || record.Last != nil {
		t.Errorf("a limit: %+v (%v)", record, err)
	}
	if record, err := run(0); err != nil || record.Problem != "" || record.Last == nil || record.Last.AtMs != log.stamp {
		t.Errorf("no refusal: %+v (%v)", record, err)
	}
}

// TestASpecThatNamesTheWorkerDoesNotCount: no more than maxTexts are declared at once, and who
// has declared one goes on to count.
func TestASpecThatNamesTheWorkerDoesNotCount(t *testing.T) {
	r, log := newTestRegistry(t)
	declare := func(worker int) error {
		spec := specOf("@every 1h")
		spec.Jobs[0].Registration.Policy.TotalMs = uint64(worker)
		_, err := r.DeclareSchedule(t.Context(), registry.ScheduleDeclaration{Spec: *spec, Worker: "w", TTLMs: 30_000})
		return err
	}
	for worker := range maxTexts {
		if err := declare(worker); err != nil {
			t.Fatal(err)
		}
	}
	wantCode(t, declare(maxTexts), registry.CodeTooLarge)
	written := log.index
	for worker := range maxTexts {
		if err := declare(worker); err != nil {
			t.Error(err)
		}
	}
	if log.index != written {
		t.Errorf("repeats wrote %d entries", log.index-written)
	}
	log.stamp += 30_000
	if err := declare(maxTexts); err != nil {
		t.Error(err)
	}
}

// TestTwoKindsHaveSchedulesOfOneName: each has its job.
func TestTwoKindsHaveSchedulesOfOneName(t *testing.T) {
	r, log := newTestRegistry(t)
	r = Through(r, func(log Log) Log { return &refusingLog{Log: log} })
	for _, kind := range []string{"k", "l"} {
		spec := specOf("@every 1s")
		spec.Jobs[0].Registration.Identity.Kind = kind
		if _, err := r.SetSchedule(t.Context(), *spec); err != nil {
			t.Fatal(err)
		}
	}
	wantCode(t, r.RemoveSchedule(t.Context(), registry.ScheduleKey{Name: "s"}), registry.CodeInvalidArgument)
	log.stamp += 1000
	if next, err := r.RunSchedules(t.Context()); err != nil || next != time.Second {
		t.Errorf("next in %v (%v)", next, err)
	}
	list, err := r.ListProcesses(t.Context(), registry.ProcessListFilter{IDPrefix: "s-"}, registry.PageRequest{})
	if err != nil || len(list.Items) != 2 || list.Items[1].ID != list.Items[0].ID+"-"+list.Items[1].Identity.Kind {
		t.Errorf("jobs %+v (%v)", list.Items, err)
	}
}

func TestJobID_AllSuffixesTakenByAnotherKind(t *testing.T) {
	r, log := newTestRegistry(t)
	s := &schedule{Schedule: fsm.Schedule{Key: registry.ScheduleKey{Name: "s", Kind: strings.Repeat("k", 100)}}}
	for range 10 {
		id := s.jobID(log.machine, 1000)
		if _, err := r.RegisterProcess(t.Context(), job(id, `{}`, registry.EventSemanticsSpec{})); err != nil {
			t.Fatalf("the run gets an ID that no call accepts: %v", err)
		}
	}
}

// TestARepeatedRunByHandMakesOneJob: the repeat finds that the last job has not ended.
func TestARepeatedRunByHandMakesOneJob(t *testing.T) {
	r, _ := newTestRegistry(t)
	spec := *specOf("0 3 * * *")
	spec.Overlap = registry.OverlapSkip
	if _, err := r.SetSchedule(t.Context(), spec); err != nil {
		t.Fatal(err)
	}
	id := mustOpen(t, r)
	var jobs [2]registry.ProcessRecord
	for i := range jobs {
		var err error
		if jobs[i], err = r.RunSchedule(stamped(t, id, 1), registry.ScheduleKey{Name: "s"}); err != nil {
			t.Fatal(err)
		}
	}
	if jobs[0].ID != jobs[1].ID {
		t.Errorf("it ran as %s and as %s", jobs[0].ID, jobs[1].ID)
	}
	_, err := r.RunSchedule(stamped(t, id, 2), registry.ScheduleKey{Name: "s"})
	wantCode(t, err, registry.CodeInvalidArgument)
}
