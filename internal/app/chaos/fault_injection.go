//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	// momentWait is how long a fault waits for its moment in the middle of a round.
	momentWait = 2 * time.Second
	// faultGap is the time between two faults, and nodeFaultTime the length of one at a node.
	faultGap      = 500 * time.Millisecond
	nodeFaultTime = 3 * time.Second
	// answerTime lets a grant reach a worker that does not report its handlers.
	answerTime  = 30 * time.Millisecond
	slowDelay   = 150 * time.Millisecond
	clockOffset = time.Hour
)

// injectFaults strikes until the jobs have ended or the time is over, and waits until all faults
// are healed. Faults of workers last while the next ones come.
func (d *round) injectFaults(ctx context.Context, p *progress) {
	var healing sync.WaitGroup
	defer healing.Wait()
	d.plan.newRound()
	// Else a long job could be struck again and again, and the round would never be checked.
	until := min(d.until, d.now()+2*d.allowance())
	for first, struck := true, 0; !isClosed(p.idle) && ctx.Err() == nil && (first || d.now() < until); {
		next, ok := d.plan.next()
		if !ok {
			return
		}
		if next.fault == outage && d.now()+d.Outage > d.until && !d.plan.onlyOutage() {
			retry.Sleep(ctx, pollInterval)
			continue
		}
		wait := momentWait
		if first {
			wait = d.allowance()
		}
		t := d.awaitMoment(ctx, next.moment, wait, p.idle)
		switch {
		case t == nil && !first && !slices.Contains(d.plan.missed, next):
			d.plan.missed = append(d.plan.missed, next)
		case t != nil && d.plan.moments[next.fault] != nil:
			healing.Go(d.strikeWorker(ctx, next, t))
			// Short jobs are all done in the first moments of a round, so the first faults come at once.
			struck++
			if struck >= d.Copies {
				retry.Sleep(ctx, faultGap)
			}
		case t != nil:
			close(t.release)
			if d.Submit == nil { // the kit itself submits a file, and is not under test
				<-p.submitted
			}
			if err := d.strikeCluster(ctx, next.fault); err != nil {
				d.fail(fmt.Errorf("%s: %w; see %s", next.fault, err, logPath(d.Dir, nodesLog)))
			}
		}
		first = false
	}
}

// begin notes a fault, and returns the function that notes its end.
func (d *round) begin(f *fault) (end func()) {
	d.locked(func(h *history) { f.from, h.faults = d.now(), append(h.faults, f) })
	d.say("  %s", f.text)
	return func() { d.locked(func(*history) { f.to = d.now() }) }
}

// strikeWorker strikes the worker in a trap, and returns the function that heals it in time.
func (d *round) strikeWorker(ctx context.Context, s strike, t *trap) (heal func()) {
	w := t.worker
	d.locked(func(*history) { w.struck = true })
	if s.moment.event == probe.Granted {
		close(t.release)
		retry.Sleep(ctx, answerTime)
	} else {
		defer close(t.release)
	}
	verb := map[string]string{killWorker: "is killed", pauseWorker: "is paused", cutWorker: "is partitioned from the cluster", deploy: "is stopped for a deploy"}[s.fault]
	f := &fault{name: s.fault, worker: w.worker, text: fmt.Sprintf("%s %s %s", w.name, verb, s.moment.describe(t.job))}
	end := d.begin(f)
	// Until another worker has the job, and a handler has had the time to notice.
	outlastLease := func() { retry.Sleep(ctx, d.baseline.ttl+grace+time.Second) }
	awaitRestart := func() { retry.Sleep(ctx, restartDelay) }
	if d.Locks {
		outlastLease = func() { d.awaitTakeover(ctx, f) }
		awaitRestart = outlastLease
	}
	var mend func()
	switch s.fault {
	case killWorker:
		d.stop(w, syscall.SIGKILL)
		<-w.ended
		mend = awaitRestart
	case pauseWorker:
		w.signal(syscall.SIGSTOP)
		mend = func() {
			outlastLease()
			w.signal(syscall.SIGCONT)
			d.locked(func(*history) { w.pauses = append(w.pauses, span{f.from, d.now()}) })
		}
	case cutWorker:
		d.setLinks(w.id, faultnet.Rule{Cut: true})
		mend = func() { outlastLease(); d.mendLinks(w.id) }
	case deploy:
		d.locked(func(*history) { d.deployed = d.Next != nil })
		d.stop(w, syscall.SIGTERM)
		mend = func() { d.awaitStop(w); d.deployOthers(ctx) }
	}
	return func() {
		mend()
		end()
		// A late worker does its harm now, so neither another fault nor the end of the round may stop it.
		retry.Sleep(ctx, time.Second)
		d.locked(func(*history) { w.struck = false })
	}
}

func (d *round) stop(w *workerProcess, signal syscall.Signal) {
	d.locked(func(*history) { w.stopped = true })
	w.signal(signal)
}

func (d *round) awaitStop(w *workerProcess) {
	select {
	case <-w.ended:
	case <-time.After(stopTimeout):
		d.locked(func(*history) { w.stubborn = true })
		w.signal(syscall.SIGKILL)
	}
}

// deployOthers replaces the workers of the old version, one after the other. One that is under
// another fault stays, as on a machine that a deploy cannot reach.
func (d *round) deployOthers(ctx context.Context) {
	for i := 0; d.Next != nil && i < d.Copies && ctx.Err() == nil; i++ {
		var old *workerProcess
		d.locked(func(*history) {
			if w := d.copies[i]; w != nil && !w.next && !w.struck && w.to == 0 {
				old, w.struck = w, true
			}
		})
		if old != nil {
			end := d.begin(&fault{name: deploy, worker: old.worker, text: old.name + " is stopped to deploy the next version"})
			d.stop(old, syscall.SIGTERM)
			d.awaitStop(old)
			end()
		}
	}
}

// strikeCluster returns when all nodes serve again.
func (d *round) strikeCluster(ctx context.Context, name string) error {
	leader, err := d.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	nodes, length := d.cluster.Nodes(), nodeFaultTime
	victim := nodes[leader]
	who := victim.ID + ", the leader,"
	if name == killNode || name == cutNode || name == slowNode && d.random.IntN(2) == 0 {
		victim = nodes[(leader+1+d.random.IntN(len(nodes)-1))%len(nodes)]
		who = victim.ID
	}
	f, killed := &fault{name: name, nodes: []string{victim.ID}}, []*localcluster.Node{victim}
	var rule faultnet.Rule
	switch name {
	case killLeader, killNode:
		f.text = who + " is killed"
	case cutLeader, cutNode:
		f.text, killed, rule = who+" is partitioned from the other nodes", nil, faultnet.Rule{Cut: true}
	case slowNode:
		f.text, killed, rule = who+" gets added network latency", nil, faultnet.Rule{Delay: slowDelay, Jitter: slowDelay}
	case outage:
		f.text, f.nodes, killed, length = "the whole cluster is down for "+seconds(d.Outage), nil, nodes, d.Outage
		for _, n := range nodes {
			f.nodes = append(f.nodes, n.ID)
		}
	case clockJump:
		// The cluster reads the clocks of its nodes only when it gets a new leader.
		f.text = "the clocks of all nodes jump an hour ahead, and " + who + " is killed"
		d.locked(func(*history) { d.clockJumped = true })
	}
	defer d.begin(f)()
	for _, n := range killed {
		err = errors.Join(err, n.Kill())
	}
	d.setLinks(victim.ID, rule)
	retry.Sleep(ctx, length)
	if rule != (faultnet.Rule{}) {
		d.mendLinks(victim.ID)
	}
	return errors.Join(err, d.startNodes(ctx))
}

// setLinks gives a rule to both directions between a worker or a node and the nodes.
func (d *round) setLinks(id string, rule faultnet.Rule) {
	for _, n := range d.cluster.Nodes() {
		link := faultnet.Link{From: id, To: n.ID}
		_, _ = d.proxy.Set(link, rule), d.proxy.Set(link.Back(), rule) // a proxy has every rule
	}
}

func (d *round) resetLinks(id string) {
	for _, n := range d.cluster.Nodes() {
		d.proxy.Reset(faultnet.Link{From: id, To: n.ID})
	}
}

// mendLinks drops the bytes that were held back, so that no request arrives long after its sender
// gave up.
func (d *round) mendLinks(id string) {
	d.resetLinks(id)
	d.setLinks(id, faultnet.Rule{})
}
