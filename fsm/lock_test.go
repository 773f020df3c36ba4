package fsm

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func newRigAt(t *testing.T, format uint32) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: format})
	return r
}

func registering(registration registry.ProcessRegistration) *RegisterProcess {
	rules.CompleteRegistration(&registration)
	registration.EventTypes = rules.DeclaredEventTypes(registration.EventTypes)
	return &RegisterProcess{Registration: registration, Hash: hashOf("lock", registration.ID)}
}

// acquiring is the claim that the leader proposes for AcquireLock.
func acquiring(id string, slots uint32, token string) *ClaimProcessLease {
	body := claim(id, 5000, token)
	body.Lock, body.Slots = true, slots
	return body
}

func TestLock_OnlyAcquireLockConvertsAProcess(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*registry.ProcessRegistration)
		lock   bool
	}{
		"a bare process":     {func(*registry.ProcessRegistration) {}, true},
		"with an event type": {func(r *registry.ProcessRegistration) { r.EventTypes = []registry.ProcessEventType{{Name: "saved"}} }, true},
		"a job": {func(r *registry.ProcessRegistration) {
			r.EventTypes = []registry.ProcessEventType{{Name: rules.EventStep}}
		}, false},
		"rerunnable":        {func(r *registry.ProcessRegistration) { r.Disposition = registry.Rerunnable }, false},
		"with a serial key": {func(r *registry.ProcessRegistration) { r.Serial = &registry.SerialKey{Key: "k"} }, false},
	} {
		t.Run(name, func(t *testing.T) {
			r, process := newRigAt(t, LockFormat), rules.LockRegistration("p", "")
			test.change(&process)
			r.must(registering(process))
			r.must(claim("p", 5000, "a"))
			r.must(release("p", "a"))
			want(t, "a lock after a plain claim", r.record("p").Lock, false)
			r.must(acquiring("p", 0, "b"))
			r.must(release("p", "b"))
			r.must(&UpdateProcess{ProcessID: "p", Policy: &registry.ProcessPolicy{Priority: 1}})
			want(t, "a lock", r.record("p").Lock, test.lock)
			want(t, "a lock after a restore", r.replica().record("p").Lock, test.lock)
		})
	}
}

func TestLock_ConversionIsRolledBackWithItsBatch(t *testing.T) {
	r := newRigAt(t, LockFormat)
	r.must(registering(rules.LockRegistration("p", "")))
	before := r.hashOfRows()
	batch, err := NewBatch([]Command{{Body: acquiring("p", 0, "a")}, {Body: claim("missing", 5000, "a")}})
	if err != nil {
		t.Fatal(err)
	}
	r.refused(r.do(batch), registry.CodeBatchRefused)
	want(t, "the rows", r.hashOfRows(), before)
}

// A replica that restores a snapshot before the format is raised must find the same locks as one that
// has applied every entry.
func TestRaiseFormat_MigratesLocks(t *testing.T) {
	r := newRigAt(t, LockFormat-1)
	r.must(limitOf(registry.KindKeyPrefix+"mail", running(1)))
	r.must(registering(rules.LockRegistration("plain", "")))
	r.must(registering(rules.LockRegistration("changed", "")))
	r.must(&UpdateProcess{ProcessID: "changed", Policy: &registry.ProcessPolicy{Priority: 1}})
	r.must(registering(rules.SlotRegistration("s/slot-0", "")))
	r.must(registering(rules.LockRegistration("of-kind", "mail")))
	r.must(claim("of-kind", 60_000, "a"))
	r.submit("mail", "first second")
	want(t, "jobs beside the held lock in the old format", r.granted(2, "mail"), "")

	replicas := []*rig{r, r.replica()}
	for _, replica := range replicas {
		replica.must(&RaiseFormat{Format: LockFormat})
		want(t, "jobs beside the held lock", replica.granted(2, "mail"), "first")
		for id, lock := range map[string]bool{"plain": true, "changed": false, "s/slot-0": true, "of-kind": true, "first": false} {
			want(t, id+" is a lock", replica.replica().record(id).Lock, lock)
		}
	}
	want(t, "the state of the restored replica", replicas[1].hash(), r.hash())
}

func TestLock_UsesNoShare(t *testing.T) {
	r := newRigAt(t, LockFormat)
	r.must(limitOf(registry.KindKeyPrefix+"mail", registry.Limit{Unfinished: new(uint64(1))}))
	r.must(registering(rules.LockRegistration("before", "mail")))
	r.submit("mail", "only")
	r.must(registering(rules.LockRegistration("after", "mail")))
	r.refused(r.do(work("another", "mail", registry.Rerunnable)), registry.CodeQuotaExceeded)
	r.token("submitter", registry.Token{Role: registry.RoleSubmitter})
	r.refused(r.by("submitter", registering(rules.LockRegistration("of a submitter", "mail"))), registry.CodePermissionDenied)
}

// Covers G27.
func TestLock_OnlyItsHolderFinishesIt(t *testing.T) {
	for name, body := range map[string]func() Body{
		"a completion":          func() Body { return completion("l", success("1")) },
		"a terminal event":      func() Body { return ending("l", registry.EventCompleted, "1", "k", success("1")) },
		"a forced cancellation": func() Body { return cancellation("l", true) },
		"continuing as new":     func() Body { return &ContinueAsNew{ProcessID: "l"} },
	} {
		t.Run(name, func(t *testing.T) {
			held := func(format uint32) (*rig, *registry.Fence) {
				r := newRigAt(t, format)
				r.must(registering(rules.MarkedLockRegistration("l", "")))
				return r, r.must(claim("l", 5000, "a")).Lease.Fence()
			}
			r, fence := held(LockFormat)
			if rejection := r.refused(r.do(body()), registry.CodeFenced); !strings.Contains(rejection.Message, "lease release --force l") {
				t.Errorf("the error does not say what to do: %v", rejection)
			}
			r.done(r.fenced(body(), fence))
			want(t, "a lock afterward", r.record("l").Lock, true)

			r, _ = held(LockFormat)
			r.passLeaseTime(5000)
			r.must(body())

			r, _ = held(LockFormat - 1)
			r.must(body())
		})
	}
}

// Covers G27.
func TestPrune_SparesAHeldLock(t *testing.T) {
	for name, prune := range map[string]func(*rig) Body{
		"by age": func(*rig) Body { return &PruneTerminalProcesses{CutoffMs: never} },
		"by ID":  func(r *rig) Body { return &PruneProcesses{Processes: []Prunable{{"l", r.record("l").Revision}}} },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRigAt(t, LockFormat-1)
			r.must(registering(rules.LockRegistration("l", "")))
			r.must(claim("l", 5000, "a"))
			r.must(cancellation("l", true))
			r.must(&RaiseFormat{Format: LockFormat})
			want(t, "pruned under the lease", r.must(prune(r)).Pruned.Processes, 0)
			r.must(release("l", "a"))
			want(t, "pruned after the release", r.must(prune(r)).Pruned.Processes, 1)
		})
	}
}

func TestStepBulk_SkipsWhatHasBecomeALock(t *testing.T) {
	r := newRigAt(t, LockFormat)
	life := r.must(registering(rules.LockRegistration("p", ""))).Process.life
	id := r.must(&StartBulk{Spec: registry.BulkSpec{Action: registry.BulkCancel}}).Bulk
	r.must(&StepBulk{ID: id, Select: []BulkItem{{ProcessID: "p", Life: life}}, Cursor: BulkCursor{Listed: true}})
	r.must(acquiring("p", 0, "a"))
	r.must(&StepBulk{ID: id, Steps: 1, Cancel: []AppendEvent{*cancellation("p", false)}, Cursor: BulkCursor{Listed: true}})
	want(t, "the skipped processes", r.m.state.bulks.get(id).Refused[0], registry.BulkCount{Name: "lock", Count: 1})
	want(t, "the cancellation", r.record("p").Runs.Cancellation, nil)
}
