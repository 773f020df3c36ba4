//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// Nodes is the size of the cluster.
const Nodes = 3

const (
	emailCount  = 18
	workerCount = 3
	// emailsBeforeFailover is how many emails are sent before the leader is killed.
	emailsBeforeFailover = 3
)

// runScenario submits the jobs, starts the workers, injects the failures and runs the checks.
func (d *demo) runScenario(ctx context.Context) error {
	ids, err := d.submit(ctx)
	if err != nil {
		return err
	}
	for i := range workerCount {
		if err := d.workers.start(fmt.Sprintf("worker-%d", i+1)); err != nil {
			return err
		}
	}
	completed := make(map[string]bool)
	if err := d.follow(ctx, func(event workerEvent) bool {
		if event.Action == actionCompleted {
			completed[event.ID] = true
		}
		return len(completed) == emailsBeforeFailover
	}); err != nil {
		return err
	}
	if err := d.killLeader(ctx, completed); err != nil {
		return err
	}
	if err := d.killWorker(ctx); err != nil {
		return err
	}
	if err := d.awaitAll(ctx, ids); err != nil {
		return err
	}
	d.check(d.eachSentOnce(ctx, ids), "all %d jobs sent their email and completed exactly once, despite the failures", len(ids))
	return d.restartKilled(ctx)
}

// submit submits the jobs and returns their IDs.
func (d *demo) submit(ctx context.Context) (ids []string, err error) {
	leader, err := d.cluster.Leader(ctx)
	if err != nil {
		return nil, err
	}
	d.logf("%s is the leader; every write reaches a quorum before it is acknowledged", d.cluster.Node(leader).ID)
	for i := range emailCount {
		id := fmt.Sprintf("email-%d", i+1)
		if _, err := work.Submit(ctx, d.client, jobKind, nil, work.ID(id)); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	d.logf("submitted %d email jobs; starting %d worker processes", emailCount, workerCount)
	return ids, nil
}

// follow reports the workers' progress until done returns true for an event.
func (d *demo) follow(ctx context.Context, done func(workerEvent) bool) error {
	for {
		select {
		case event := <-d.workers.events:
			if event.Action == actionCompleted {
				d.logf("  %s sent %s", event.Worker, event.ID)
			}
			if done(event) {
				return nil
			}
		case <-ctx.Done():
			return errors.New("the workers stopped reporting progress")
		}
	}
}

// killLeader kills the leader, waits for the failover, and checks that acknowledged writes survive.
func (d *demo) killLeader(ctx context.Context, completed map[string]bool) error {
	// This lease is never renewed, so it can be compared across the failover.
	const witness = "witness"
	if _, err := work.Submit(ctx, d.client, witness, nil, work.ID(witness)); err != nil {
		return err
	}
	claim, err := d.client.ClaimProcessLease(ctx, witness, client.LocalOwner("demo"), uint64(Timeout.Milliseconds()))
	if err != nil {
		return err
	}
	leader, err := d.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	d.killed = d.cluster.Node(leader)
	d.report.KilledLeader = d.killed.ID
	if err := d.killed.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	d.logf("KILLED %s, the leader (SIGKILL)", d.report.KilledLeader)
	lease, err := d.client.GetProcessLease(ctx, witness)
	if err != nil {
		return err
	}
	d.logf("the cluster is available again after %.1f s", time.Since(killed).Seconds())
	if leader, err = d.cluster.Leader(ctx); err != nil {
		return err
	}
	d.report.NextLeader = d.cluster.Node(leader).ID
	d.logf("%s is the new leader", d.report.NextLeader)
	d.check(sameLease(claim.Acquired, lease), "a lease survives a leader failover with the same tokens, and does not expire earlier")
	d.check(d.stillCompleted(ctx, completed), "writes acknowledged before the failover are durable: %d completed jobs", len(completed))
	_, err = d.client.CompleteProcess(ctx, witness, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, lease.Fence())
	return err
}

// killWorker kills a worker in the middle of a job. It checks that another worker takes the job
// over, and that a late write under the old lease is rejected.
func (d *demo) killWorker(ctx context.Context) error {
	var interrupted workerEvent
	err := d.follow(ctx, func(event workerEvent) bool {
		interrupted = event
		// Pick an attempt that has just started, so that it is still running when it is killed.
		return event.Action == actionStarted && d.isRunning(ctx, event) && event.age() < sendDuration/2
	})
	if err != nil {
		return err
	}
	lease, err := d.client.GetProcessLease(ctx, interrupted.ID)
	if err != nil {
		return err
	}
	if err := d.workers.kill(interrupted.Worker); err != nil {
		return err
	}
	d.report.KilledWorker = interrupted.Worker
	d.logf("KILLED %s (SIGKILL) while it was sending %s with fencing token %d", interrupted.Worker, interrupted.ID, interrupted.Token)
	if record, err := d.client.GetProcess(ctx, interrupted.ID); err != nil {
		return err
	} else if record.Status.State.Terminal() {
		return fmt.Errorf("%s sent %s before it could be killed; the machine may be overloaded, try again", interrupted.Worker, interrupted.ID)
	}
	var next workerEvent
	if err := d.follow(ctx, func(event workerEvent) bool {
		next = event
		return event.Action == actionStarted && event.ID == interrupted.ID && event.Token != interrupted.Token
	}); err != nil {
		return fmt.Errorf("no worker took over %s: %w", interrupted.ID, err)
	}
	d.logf("%s took over %s with fencing token %d", next.Worker, next.ID, next.Token)
	d.check(tookOver(interrupted, next), "a dead worker's job is taken over by another worker, with a higher fencing token")
	d.check(d.lateWrite(ctx, lease), "a late write from the dead worker is fenced: it is rejected and changes nothing")
	return nil
}

// restartKilled restarts the killed node and compares the state of all nodes.
func (d *demo) restartKilled(ctx context.Context) error {
	if err := errors.Join(d.killed.Start(), d.killed.AwaitReady(ctx)); err != nil {
		return err
	}
	d.logf("restarted %s from its data directory", d.report.KilledLeader)
	d.check(d.statesAgree(ctx), "all %d nodes have identical state, including the one that was killed", Nodes)
	return nil
}
