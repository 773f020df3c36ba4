// Package memory provides an in-memory registry for testing code that would otherwise need a
// cluster. It runs the same validation, decision logic and state machine as a cluster does, without
// Raft or storage.
package memory

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry"
)

// Registry is an in-memory [registry.Registry]. It is safe for concurrent use.
type Registry struct {
	*decide.Registry
	log *log
}

// Option configures a [Registry].
type Option func(*log)

// WithClock replaces the wall clock with nowMs, which returns Unix milliseconds. As in a cluster, a
// single clock jump advances lease time by at most two seconds.
func WithClock(nowMs func() uint64) Option { return func(l *log) { l.nowMs = nowMs } }

// New returns an empty registry.
func New(options ...Option) *Registry {
	l := &log{machine: fsm.NewMachine(), nowMs: func() uint64 { return uint64(time.Now().UnixMilli()) }}
	for _, option := range options {
		option(l)
	}
	l.locks = l.newLockQueues()
	for _, body := range []fsm.Body{&fsm.Takeover{Proposer: "memory", ClusterID: "memory"}, &fsm.RaiseFormat{Format: fsm.NewestFormat}} {
		if _, err := l.append(fsm.Command{Body: body}); err != nil {
			panic(err) // the entries are made of constants
		}
	}
	r := decide.NewRegistry(l, registry.TierInline, rand.Reader)
	own := &ownLog{log: l}
	l.leader = decide.Through(r, func(decide.Log) decide.Log { return own })
	l.bulks = decide.NewRegistry(own, registry.TierInline, rand.Reader)
	return &Registry{Registry: r, log: l}
}

// LeaseClock returns the registry's clock, so that clients can time lease renewals against it.
func (r *Registry) LeaseClock() time.Duration {
	return time.Duration(r.log.nowMs()) * time.Millisecond
}

// log applies each command immediately, in place of a Raft log.
type log struct {
	mu sync.Mutex
	// leader runs the background work of a cluster's leader. It uses the log without locking mu.
	leader *decide.Registry
	// bulks is like leader, but does not share the lock for repairs, which the calling write may hold.
	bulks *decide.Registry
	// dueMs is when a schedule may be due next.
	dueMs   uint64
	machine *fsm.Machine
	nowMs   func() uint64
	index   uint64
	waiting decide.Waiting
	watches watches
	locks   *lockqueue.Queues
	// ticking is set while a timer is about to let time pass for the waiters of locks.
	ticking bool
	// pruneMs is when retention runs next.
	pruneMs uint64
	// values has the large values by the IDs of their rows.
	values sync.Map
	// answerAs is not guarded by mu, because decisions read it while they hold that.
	answerAs atomic.Pointer[[]string]
}

// AnswerAs tells package decide under which names every answer is given.
func (l *log) AnswerAs() []string {
	if names := l.answerAs.Load(); names != nil {
		return *names
	}
	return nil
}

// SetAnswerAs is for worktest, which reaches the log with [decide.Through].
func (l *log) SetAnswerAs(names []string) { l.answerAs.Store(&names) }

// tick is how often time advances while calls wait, as in a cluster.
const tick = time.Second

const term = 1

func (l *log) append(commands ...fsm.Command) (fsm.EntryResult, error) {
	l.index++
	var encoded []byte
	for _, c := range commands {
		command, err := l.machine.Encode(c)
		if err != nil {
			return fsm.EntryResult{}, err
		}
		encoded = append(encoded, command...)
	}
	result, err := l.machine.Apply(l.index, term, fsm.AppendEntry(nil, term, l.nowMs(), len(commands), encoded))
	l.locks.Applied(&result)
	l.waiting.Wake(result.Ready)
	l.watches.wake(result.Changes)
	return result, err
}

// upkeep fails the processes that have no retry left, cancels or deletes children for their
// parents, hands over and deletes locks, and creates failure jobs, as a cluster's leader does.
func (l *log) upkeep() error {
	l.giveTurns()
	for {
		var due bool
		l.machine.Read(func(v fsm.View) {
			due = len(v.Exhausted(1)) > 0 || len(v.ChildrenToCancel(1)) > 0 || v.HasOrphans() || v.HasLocksToDelete()
		})
		if !due {
			if proposed, err := l.leader.CreateFailureJobs(context.Background(), math.MaxInt); !proposed || err != nil {
				return err
			}
			continue
		}
		c, err := decide.Upkeep(l.machine)
		if err == nil {
			_, err = l.append(c)
		}
		if err != nil {
			return registry.Errorf(registry.CodeInternal, registry.Fields{}, "upkeep: %v", err)
		}
	}
}

// retentionMs is the interval between retention passes, as in a cluster.
const retentionMs = 60_000

// prune deletes the processes whose retention period has elapsed.
func (l *log) prune() error {
	nowMs := l.nowMs()
	if nowMs < l.pruneMs {
		return nil
	}
	l.pruneMs = nowMs + retentionMs
	ruled := false
	l.machine.Read(func(v fsm.View) { ruled = len(v.Retention()) > 0 })
	if !ruled {
		return nil
	}
	var err error
	for pass := (fsm.RetentionPass{NowMs: nowMs}); !pass.Done && err == nil; {
		body := &fsm.PruneProcesses{Outlived: true}
		l.machine.Read(func(v fsm.View) { body.Processes = pass.Next(v) })
		for more := len(body.Processes) > 0; more && err == nil; {
			var result fsm.EntryResult
			if result, err = l.append(fsm.Command{Body: body}); err == nil {
				more = result.Results[0].Pruned.More
			}
		}
	}
	if err != nil {
		return registry.Errorf(registry.CodeInternal, registry.Fields{}, "retention: %v", err)
	}
	return nil
}

// ownLog is the log for callers that already hold its mutex.
type ownLog struct {
	*log
	mu sync.Mutex
}

func (l *ownLog) Propose(_ context.Context, decide decide.Decision) (result fsm.Result, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, err := decide(l.machine)
	if err != nil {
		return result, err
	}
	applied, err := l.append(c)
	if err == nil {
		result = applied.Results[0]
	}
	return result, err
}

func (l *ownLog) Read(_ context.Context, read func(fsm.View)) error {
	l.machine.Read(read)
	return nil
}

// runSchedules creates the scheduled jobs that are due.
func (l *log) runSchedules() error {
	nowMs := l.nowMs()
	if nowMs < l.dueMs {
		return nil
	}
	next, err := l.leader.RunSchedules(context.Background())
	l.dueMs = nowMs + uint64(next.Milliseconds())
	return err
}

// runBulks advances the bulk operations that are due.
func (l *log) runBulks() error {
	for {
		if next, err := l.bulks.RunBulks(context.Background()); next > 0 || err != nil {
			return err
		}
	}
}

// NowMs implements decide.Log.
func (l *log) NowMs() uint64 { return l.nowMs() }

// AwaitReady implements decide.Log.
func (l *log) AwaitReady(ctx context.Context, kinds []string, waitMs uint64, done func(fsm.View) bool) error {
	read := func(read func(fsm.View)) { _ = l.Read(context.Background(), read) }
	for {
		var dueMs uint64
		read(func(v fsm.View) {
			_, dueMs = v.NeedsTime()
			dueMs = min(dueMs, l.dueMs-min(l.dueMs, l.nowMs()))
		})
		step := min(waitMs, uint64(tick.Milliseconds()), max(1, dueMs))
		ready := false
		if err := l.waiting.Await(ctx, kinds, step, nil, read, func(v fsm.View) bool { ready = done(v); return ready }); err != nil {
			return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the call was canceled while waiting for work: %v", err)
		}
		waitMs -= step
		if ready || waitMs == 0 {
			return nil
		}
	}
}

// Propose implements decide.Log.
func (l *log) Propose(ctx context.Context, decide decide.Decision) (fsm.Result, error) {
	if err := rules.ValidateContext(ctx); err != nil {
		return fsm.Result{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return fsm.Result{}, errCanceled(err)
	}
	if err := errors.Join(l.prune(), l.runSchedules(), l.runBulks()); err != nil {
		return fsm.Result{}, err
	}
	c, err := decide(l.machine)
	if err != nil {
		return fsm.Result{}, err
	}
	result, err := l.append(c)
	if err != nil {
		return fsm.Result{}, registry.Errorf(registry.CodeInternal, registry.Fields{}, "apply: %v", err)
	}
	if err := l.upkeep(); err != nil {
		return fsm.Result{}, err
	}
	l.answerWith(ctx, result.Results[0].Answered)
	return result.Results[0], nil
}

// answerWith reports the position of a write.
func (l *log) answerWith(ctx context.Context, answered fsm.Answered) {
	l.answer(ctx)
	if info := registry.OptionsFrom(ctx).Answer; info != nil {
		info.Revision, info.ClockMs, info.LeaseTimeMs = answered.Revision, answered.ClockMs, answered.LeaseTimeMs
	}
}

// Read implements decide.Log. It first advances lease time if necessary.
func (l *log) Read(ctx context.Context, read func(fsm.View)) error {
	if err := rules.ValidateContext(ctx); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.passTime(); err != nil {
		return err
	}
	l.machine.Read(read)
	l.answer(ctx)
	return nil
}

// passTime does what has become due. It needs the mutex.
func (l *log) passTime() error {
	if err := errors.Join(l.prune(), l.runSchedules(), l.runBulks()); err != nil {
		return err
	}
	var needsTime bool
	l.machine.Read(func(v fsm.View) { needsTime, _ = v.NeedsTime() })
	if !needsTime {
		return nil
	}
	if _, err := l.append(fsm.Command{Body: &fsm.Tick{}}); err != nil {
		return registry.Errorf(registry.CodeInternal, registry.Fields{}, "apply: %v", err)
	}
	return l.upkeep()
}

func (l *log) answer(ctx context.Context) {
	info := registry.OptionsFrom(ctx).Answer
	if info == nil {
		return
	}
	l.machine.Read(func(v fsm.View) {
		p := v.Position()
		*info = registry.AnswerInfo{Revision: p.Revision, ClockMs: p.ClockMs, LeaseTimeMs: p.LeaseTimeMs, Term: p.Term, LeaderID: p.Proposer}
	})
}
