package fsm_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// permitWorld is a registry on three replicas, whose every grant and hold a [model.Ledger] checks. It is
// its own decide.Log, and commits each command at once.
type permitWorld struct {
	*rapid.T
	ctx      context.Context
	registry *decide.Registry
	// replicas has the leader first. The last one gets a tick instead of a rejected command.
	replicas           [3]*fsm.Machine
	index, term, stamp uint64
	ledger             *model.Ledger
	reach              *reach
	jobs               map[string]*permitJob
	waiters            map[model.StepID]model.Standing
	// entries makes each journal entry differ from all others.
	entries uint64
}

// permitJob is a job as it was last read, and what its worker knows.
type permitJob struct {
	registry.ProcessRecord
	// lease is the last one. It ends at endMs, in lease time, unless it has been released.
	lease   registry.ProcessLease
	live    bool
	endMs   uint64
	lastRun uint64
	// suspended means that the job waits only for permits.
	suspended bool
}

func (j *permitJob) unfinished() bool { return j.Status.State == registry.StateRunning }

func (j *permitJob) completion() registry.ProcessLeaseCompletion {
	return registry.ProcessLeaseCompletion{ProcessID: j.ID, LeaseToken: j.lease.LeaseToken}
}

func newPermitWorld(t *rapid.T, seen *reach) *permitWorld {
	w := &permitWorld{
		T: t, ctx: context.Background(), replicas: [3]*fsm.Machine{fsm.NewMachine(), fsm.NewMachine(), fsm.NewMachine()},
		stamp: 1_000_000, ledger: model.NewLedger(), reach: seen, jobs: map[string]*permitJob{},
	}
	w.registry = decide.NewRegistry(w, registry.TierDurable, new(countingEntropy))
	w.takeover()
	w.commit(fsm.Command{Body: &fsm.RaiseFormat{Format: fsm.NewestFormat}})
	return w
}

func (w *permitWorld) Propose(_ context.Context, decide decide.Decision) (fsm.Result, error) {
	command, err := decide(w.replicas[0])
	if err != nil {
		return fsm.Result{}, err
	}
	return w.commit(command), nil
}

func (w *permitWorld) Read(_ context.Context, read func(fsm.View)) error {
	w.replicas[0].Read(read)
	return nil
}

func (w *permitWorld) AwaitReady(context.Context, []string, uint64, func(fsm.View) bool) error {
	return nil
}

func (w *permitWorld) must(err error) {
	if err != nil {
		w.Helper()
		w.Fatalf("at %d ms: %v", w.position().LeaseTimeMs, err)
	}
}

func (w *permitWorld) position() (p fsm.Position) {
	w.replicas[0].Read(func(v fsm.View) { p = v.Position() })
	return p
}

func (w *permitWorld) commit(command fsm.Command) (result fsm.Result) {
	w.index++
	for i, replica := range w.replicas {
		if i == 2 && result.Refusal != nil && !w.leaderHasDeniedAWaiter() {
			command = fsm.Command{Body: &fsm.Tick{}}
		}
		applied, err := replica.Apply(w.index, w.term, mustEncode(w.T, fsm.Entry{Term: w.term, StampMs: w.stamp, Commands: []fsm.Command{command}}))
		w.must(err)
		if i == 0 {
			result = applied.Results[0]
		}
	}
	return result
}

// leaderHasDeniedAWaiter reports whether the command that the last replica has yet to apply made a waiter
// dormant. That is the only trace that a rolled-back batch may leave, and the ledger checks the reason.
func (w *permitWorld) leaderHasDeniedAWaiter() bool {
	before := w.replicas[2].Waiters()
	for step, standing := range w.replicas[0].Waiters() {
		if before[step] == model.Waiting && standing == model.Dormant {
			return true
		}
	}
	return false
}

func (w *permitWorld) takeover() {
	w.term++
	w.commit(fsm.Command{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "test"}})
}

// restore replaces a replica with one that has only its snapshot.
func (w *permitWorld) restore(replica int) {
	w.Logf("replica %d is restored", replica)
	var file bytes.Buffer
	w.must(w.replicas[replica].Snapshot().Write(&file))
	w.replicas[replica] = fsm.NewMachine()
	w.must(w.replicas[replica].Restore(&file))
}

func (w *permitWorld) needsTime() (needed bool) {
	w.replicas[0].Read(func(v fsm.View) { needed, _ = v.NeedsTime() })
	return needed
}

// pass lets up to two seconds pass.
func (w *permitWorld) pass(ms uint64) {
	needed, before := w.needsTime(), w.waiters
	w.stamp += ms
	w.commit(fsm.Command{Body: &fsm.Tick{}})
	w.Logf("it is %d ms", w.position().LeaseTimeMs)
	w.follow()
	if !needed && !maps.Equal(before, w.waiters) {
		w.Fatalf("time has changed the waiters from %v to %v, but the leader would not have let it pass", before, w.waiters)
	}
}

func (w *permitWorld) sortedJobs() (jobs []*permitJob) {
	for _, id := range slices.Sorted(maps.Keys(w.jobs)) {
		jobs = append(jobs, w.jobs[id])
	}
	return jobs
}

// follow tells the ledger what the last call has done to jobs and leases, and lets it check the waiters.
func (w *permitWorld) follow() {
	w.Helper()
	w.ledger.SetLeaseTime(w.position().LeaseTimeMs)
	jobs := w.sortedJobs()
	for _, j := range jobs {
		w.followJob(j)
	}
	var reserved []string
	for _, key := range w.limitKeys() {
		if key.ReservedFor != "" {
			reserved = append(reserved, key.Key)
		}
	}
	before := w.waiters
	w.waiters = w.replicas[0].Waiters()
	for step, now := range w.waiters {
		if now != before[step] {
			w.Logf("  %v is %s", step, now)
			w.reach.seenIf(fmt.Sprint("a waiter that is ", now, " after it was ", before[step]), before[step] != "")
		}
	}
	w.must(w.ledger.Follow(w.waiters, reserved))
	for _, j := range jobs {
		if w.jobs[j.ID] != nil {
			w.checkSuspension(j)
		}
	}
}

func (w *permitWorld) followJob(j *permitJob) {
	if j.live && j.endMs <= w.position().LeaseTimeMs {
		w.Logf("the lease of %s has expired", j.ID)
		w.endLease(j, model.LeaseExpired)
	}
	record := w.replicas[0].Process(j.ID)
	if record == nil {
		w.Logf("%s is deleted", j.ID)
		w.reach.seenIf("a live lease that is pruned", j.live)
		w.ledger.Delete(j.ID, j.endMs)
		delete(w.jobs, j.ID)
		return
	}
	j.ProcessRecord = *record
	if !j.unfinished() {
		w.ledger.Finish(j.ID)
	}
	if j.Runs.Cancellation != nil {
		w.ledger.Cancel(j.ID, j.Runs.Cancellation.AtMs)
	}
}

// checkSuspension checks that a job is woken when one of its waiters has stopped waiting, and not before.
func (w *permitWorld) checkSuspension(j *permitJob) {
	if !j.suspended {
		return
	}
	due, woken := w.ledger.Due(j.ID), j.Runs.Parked == nil
	if !woken && len(due) > 0 {
		w.Fatalf("%s is suspended, although %q have stopped waiting", j.ID, due)
	}
	if woken && len(due) == 0 && j.unfinished() && j.Runs.Cancellation == nil && w.ledger.IsWaiting(j.ID) {
		w.Fatalf("%s was woken, but all its steps are still waiting", j.ID)
	}
	w.reach.seenIf("a job that a permit wakes", woken && len(due) > 0)
	j.suspended = !woken
}

func (w *permitWorld) limitKeys() []registry.LimitRecord {
	return collected(w.T, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
		return w.registry.ListLimitKeys(ctx, "", page)
	})
}

// check compares all reads with the ledger, the indexes with the rows, and the replicas with each other.
func (w *permitWorld) check() {
	for _, key := range slices.Concat(w.limitKeys(), collected(w.T, w.registry.ListLimits)) {
		if !key.Each {
			w.must(w.ledger.CheckKey(key))
		}
	}
	for _, j := range w.sortedJobs() {
		record, err := w.registry.GetProcess(w.ctx, j.ID)
		w.must(err)
		w.must(w.ledger.CheckRecord(record))
		if j.live && j.unfinished() {
			w.awaitPermits(j)
		}
	}
	want := hashOf(w.T, w.replicas[0])
	for i, replica := range w.replicas[1:] {
		if hashOf(w.T, replica) != want {
			w.Fatalf("replica %d has another hash than the leader", i+1)
		}
	}
	w.must(w.replicas[0].CheckConsistency())
}

func (w *permitWorld) awaitPermits(j *permitJob) []string {
	paths, err := w.registry.AwaitPermits(w.ctx, j.ID, 0)
	w.must(err)
	slices.Sort(paths)
	if want := w.ledger.Due(j.ID); !slices.Equal(paths, want) {
		w.Fatalf("AwaitPermits of %s lists %q, want %q", j.ID, paths, want)
	}
	return paths
}

// jobOf returns the registration of a root without keys or a budget.
func jobOf(id string) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
		Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "agent"},
		EventTypes: []registry.ProcessEventType{declare("work.step", registry.EventSemanticsSpec{})},
	}
}

func (w *permitWorld) register(r registry.ProcessRegistration) {
	w.Logf("register %s: %v, keys %v, budget %v, parent %+v %s", r.ID, r.Disposition, r.LimitKeys, r.Budget, r.Parent, optional("", r.Provenance.CausedBy))
	record, err := w.registry.RegisterProcess(w.ctx, r)
	w.must(err)
	w.ledger.Register(r)
	w.jobs[r.ID] = &permitJob{ProcessRecord: record}
	w.follow()
}

func (w *permitWorld) setLimit(target registry.LimitTarget, limit registry.Limit) {
	w.Logf("limit %+v: %s", target, dump(limit))
	w.must(w.registry.SetLimit(w.ctx, target, limit))
	w.ledger.ChangeLimit(model.SetLimit{Target: target, Limit: &limit})
	w.follow()
}

// claimNext returns nil if no job is ready.
func (w *permitWorld) claimNext(ttlMs uint64) *permitJob {
	claims, err := w.registry.ClaimNext(w.ctx, registry.ClaimNextRequest{Owner: owners[2], TTLMs: ttlMs, Limit: 1, Start: true, DerivesKeys: true})
	w.must(err)
	var j *permitJob
	for _, claim := range claims {
		j = w.jobs[claim.Record.ID]
		w.beginLease(j, claim.Lease, true)
	}
	w.follow()
	return j
}

func (w *permitWorld) beginLease(j *permitJob, lease registry.ProcessLease, dispatched bool) {
	w.Logf("%s is leased for %d ms, dispatched %v", j.ID, lease.ExpiresAtMs-lease.ClaimedAtMs, dispatched)
	w.endLease(j, model.LeaseReleased)
	j.lease, j.live, j.lastRun, j.suspended = lease, true, 0, false
	j.endMs = w.position().LeaseTimeMs + lease.ExpiresAtMs - lease.ClaimedAtMs
	w.must(w.ledger.Lease(j.ID, append(slices.Clone(j.LimitKeys), "kind/agent"), lease.ClaimedAtMs, dispatched))
}

func (w *permitWorld) endLease(j *permitJob, how model.LeaseEnd) {
	j.suspended = j.live && how == model.LeaseSuspended
	j.live = false
	w.ledger.EndLease(j.ID, how)
}

// acquire asks for permits under a live lease.
func (w *permitWorld) acquire(j *permitJob, requests ...registry.PermitRequest) []registry.PermitStatus {
	statuses, err := w.registry.AcquirePermits(w.ctx, j.ID, *j.lease.Fence(), requests)
	w.must(err)
	for i, status := range statuses {
		w.Logf("%s asks %+v: %+v", j.ID, requests[i], status)
		w.must(w.ledger.Request(j.ID, requests[i], status))
		w.reach.seenIf("a grant", status.Granted)
		w.reach.seenIf("a stale request", status.Stale)
		w.reach.seenIf("denied as "+status.Code, status.Code != "")
	}
	w.follow()
	return statuses
}

// entryFor returns the entry that settles a run.
func (w *permitWorld) entryFor(kind journal.Kind, s model.Settlement, once bool) registry.ProcessEventAppendRequest {
	w.entries++
	settlement := journal.Settlement{Run: s.Run, Usage: journal.UnitsOf(s.Usage), Unused: s.Unused, Once: once}
	if s.PauseMs > 0 {
		settlement.Pause = &journal.KeyPause{Key: s.PauseKey, Ms: s.PauseMs}
	}
	entry := &journal.Entry{Kind: kind, Path: journal.Path(s.Path), N: w.entries, TookMs: w.entries, Settlement: settlement}
	switch kind {
	case journal.KindReleased:
		entry = journal.Release(entry.Path, w.entries, settlement)
	case journal.KindResult:
		entry.Value = registry.JSON(`1`)
	default:
		entry.Error = &journal.Error{Code: "down", Message: "no route"}
	}
	request, err := entry.Request()
	w.must(err)
	return request
}

// settle stores an entry under the job's last lease.
func (w *permitWorld) settle(j *permitJob, entry registry.ProcessEventAppendRequest, s model.Settlement) error {
	_, err := w.registry.AppendEvent(w.ctx, j.ID, entry, j.lease.Fence())
	w.Logf("%s stores %s: %v", j.ID, entry.Payload, err)
	if err == nil {
		w.ledger.Settle(j.ID, s)
	}
	w.follow()
	return err
}

// forPermits is the suspension of a worker that has seen every event.
var forPermits = registry.Parking{Permits: true, AfterSequence: registry.MaxEventSequence}

func (w *permitWorld) suspend(j *permitJob) {
	w.Logf("%s is suspended", j.ID)
	w.must(w.registry.Park(w.ctx, j.completion(), forPermits))
	w.endLease(j, model.LeaseSuspended)
	w.follow()
}

func (w *permitWorld) release(j *permitJob) {
	w.Logf("%s is released", j.ID)
	w.must(w.registry.CompleteProcessLease(w.ctx, j.completion()))
	w.endLease(j, model.LeaseReleased)
	w.follow()
}

// finish keeps the lease.
func (w *permitWorld) finish(j *permitJob, output registry.ProcessAwaitOutput) {
	w.Logf("%s finishes as %v", j.ID, output.Kind)
	_, err := w.registry.CompleteProcess(w.ctx, j.ID, output, nil)
	w.must(err)
	w.follow()
}

func (w *permitWorld) upkeep() {
	_, err := w.Propose(w.ctx, func(decide.Records) (fsm.Command, error) { return decide.Upkeep(w.replicas[0]) })
	w.must(err)
	w.follow()
}

func (w *permitWorld) prune() {
	_, err := w.registry.PruneTerminalProcesses(w.ctx, w.stamp+1)
	w.must(err)
	w.follow()
}
