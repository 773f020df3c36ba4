package workload

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// limitedKind is the kind of the jobs under limits. Nobody but the callers writes to these jobs.
	limitedKind = "limited"
	// callerCount callers want more slots than any key has.
	callerCount = 4
	// backlog is about how many jobs wait, so that several customers compete for each turn.
	backlog = 20
	// printerRate is just below what the printer's one slot allows, so that both limits are reached.
	printerRate = 5
)

var (
	// The limit of the printer is set once, so no later change hides its loss.
	printer   = registry.LimitTarget{Key: "printer"}
	provider  = registry.LimitTarget{Key: "provider"}
	wholeKind = registry.LimitTarget{Key: registry.KindKeyPrefix + limitedKind}
	customers = registry.LimitTarget{Key: history.Customers, Each: true}
	customer0 = registry.LimitTarget{Key: history.Customers + "0"}
)

// callers take jobs under limit keys while an operator changes the limits. Each of their writes has
// a session stamp, so its answer tells its place in the log however often it was sent.
type callers struct {
	*Workers
	// open counts the jobs that were added and not completed.
	open atomic.Int64
}

// runCallers sets the first limits, and then runs the callers until the load ends.
func (ws *Workers) runCallers(load context.Context) {
	c := &callers{Workers: ws}
	for _, first := range []history.LimitChange{{Target: printer, Running: new(uint64(1)), Starts: printerRate}, {Target: customers, Running: new(uint64(1))}} {
		for load.Err() == nil && !c.change(first) {
			ws.rest(load, 100*time.Millisecond, 300*time.Millisecond)
		}
	}
	var all sync.WaitGroup
	repeat := func(turn func(n int)) {
		all.Go(func() {
			for n := 0; load.Err() == nil; n++ {
				turn(n)
				ws.rest(load, 20*time.Millisecond, 100*time.Millisecond)
			}
		})
	}
	repeat(c.add)
	repeat(func(int) { c.steer(load) })
	for i := range callerCount {
		repeat(func(n int) {
			c.call(load, registry.LeaseOwnerIdentity{OwnerID: fmt.Sprint("caller", i+1), IncarnationID: fmt.Sprint(n)})
		})
	}
	all.Wait()
}

// write makes a write, notes it, and tells whether it was acked. The end of the load does not cut
// it off, since nothing behind an unknown outcome is judged.
func (c *callers) write(w history.LimitWrite, call func(context.Context) error) bool {
	var info registry.AnswerInfo
	w.InvokeNs = c.recorder.NowNs()
	err := call(registry.WithAnswerInfo(context.Background(), &info))
	w.ReturnNs, w.Revision, w.LeaseTimeMs = c.recorder.NowNs(), info.Revision, info.LeaseTimeMs
	if err != nil {
		if registry.IsDefinite(err) {
			return false
		}
		w.Unknown = err.Error()
	}
	c.recorder.LimitWrite(w)
	return err == nil
}

func (c *callers) batch(w history.LimitWrite, ops []model.Op) bool {
	return c.write(w, func(ctx context.Context) error {
		_, err := perform(ctx, c.patient, model.Batch{Ops: ops})
		return err
	})
}

func (c *callers) change(change history.LimitChange) bool {
	return c.write(history.LimitWrite{Change: &change}, func(ctx context.Context) error {
		switch {
		case change.Starts > 0:
			return c.patient.SetLimit(ctx, change.Target, registry.Limit{Running: change.Running, Starts: change.Starts, PerMs: history.RateWindowMs})
		case change.Running != nil:
			return c.patient.SetLimit(ctx, change.Target, registry.Limit{Running: change.Running})
		case change.Paused == nil:
			return c.patient.RemoveLimit(ctx, change.Target)
		case *change.Paused:
			return c.patient.PauseLimit(ctx, change.Target, "")
		}
		return c.patient.ResumeLimit(ctx, change.Target)
	})
}

// steer changes one limit, and pauses one target for a while.
func (c *callers) steer(load context.Context) {
	targets := []registry.LimitTarget{provider, provider, customers, customer0, wholeKind}
	change := history.LimitChange{Target: targets[c.draw(len(targets))], Running: new(uint64(1 + c.draw(3)))}
	if change.Target == wholeKind {
		*change.Running += 3 // or no other key would ever be full
	}
	if change.Target != customers && c.draw(4) == 0 {
		change.Running = nil
	} else if c.draw(2) == 0 {
		change.Starts = *change.Running * uint64(3+c.draw(3))
	}
	c.change(change)
	target := targets[c.draw(len(targets))]
	for _, paused := range []bool{true, false} {
		c.rest(load, 100*time.Millisecond, 700*time.Millisecond)
		c.change(history.LimitChange{Target: target, Paused: &paused})
	}
}

// add adds several jobs of one customer, which only turns keep from being handed out in a row.
func (c *callers) add(n int) {
	wanted := int64(backlog)
	if c.Quota > 0 {
		wanted *= 3 // to last through a fill
	}
	// A full state rejects the retry of a lost write, whose outcome would then stay unknown.
	if c.open.Load() >= wanted || !c.belowQuota.TryLock() {
		return
	}
	defer c.belowQuota.Unlock()
	var w history.LimitWrite
	var ops []model.Op
	customer := fmt.Sprint(history.Customers, c.draw(3))
	lists := [][]string{{customer}, {customer}, {customer, provider.Key}, {customer, provider.Key, printer.Key}, {provider.Key}, {printer.Key}}
	for i := range 4 {
		r := registration(fmt.Sprintf("%s-%d-%d", limitedKind, n, i), "", registry.FencingRequired)
		r.Identity.Kind, r.LimitKeys = limitedKind, lists[c.draw(len(lists))]
		ops = append(ops, model.RegisterProcess{Registration: r})
		w.Add = append(w.Add, history.KeyedJob{ID: r.ID, Keys: append(slices.Clip(r.LimitKeys), wholeKind.Key)})
	}
	if c.batch(w, ops) {
		c.open.Add(int64(len(ops)))
	}
}

// call takes jobs, and after a while completes them, gives them back, or dies with their leases.
func (c *callers) call(load context.Context, owner registry.LeaseOwnerIdentity) {
	claim := &history.Claim{Wanted: 1 + c.draw(3), TTLMs: uint64(200 + c.draw(1000))}
	request := registry.ClaimNextRequest{Owner: owner, TTLMs: claim.TTLMs, Limit: claim.Wanted, Kinds: []string{limitedKind}, WaitMs: uint64(c.draw(2)) * longPollMs}
	var jobs []registry.ClaimedProcess
	c.write(history.LimitWrite{Claim: claim}, func(ctx context.Context) (err error) {
		jobs, err = c.patient.ClaimNext(ctx, request)
		for _, job := range jobs {
			claim.Grants = append(claim.Grants, history.Grant{Job: job.Lease.ProcessID, Token: job.Lease.FencingToken})
		}
		return err
	})
	for i, grant := range claim.Grants {
		c.rest(load, 0, 200*time.Millisecond)
		if dies := c.draw(10) == 0; dies {
			return
		}
		lease, release := jobs[i].Lease, history.Release{Grant: grant, Done: c.draw(5) > 0}
		var ops []model.Op
		if release.Done {
			ops = append(ops, model.CompleteProcess{ProcessID: grant.Job, Output: success(`"done"`), Fence: lease.Fence()})
		}
		ops = append(ops, model.CompleteProcessLease{Completion: registry.ProcessLeaseCompletion{ProcessID: grant.Job, LeaseToken: lease.LeaseToken}})
		if c.batch(history.LimitWrite{Release: &release}, ops) && release.Done {
			c.open.Add(-1)
		}
	}
}
