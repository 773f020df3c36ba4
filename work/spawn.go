package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Spawn starts a child job, and returns a future for its result. Like a step, the child has a name
// that is used once in its scope, so a replay finds the same child. A worker that has lost its lease
// starts nothing.
//
// The child inherits the job's priority and labels, unless opts set them. It is canceled when the job
// is canceled or finishes, unless it is [Detached]. If it does not succeed, [Future.Await] returns a
// [*StepError] with the child's code, or with its state if it was canceled or abandoned.
//
// If ctx is done, no child starts, and the future has an interruption. For a [Detached] or [Compensating]
// child, the job also gets a warning.
//
// Spawn does not block. Children are registered in batches, within milliseconds and before the next
// step or wait begins. A job can have [registry.MaxChildren] children, and a tree
// [registry.MaxTreeDepth] levels below its root. A call that exceeds a limit, has an invalid input, or
// uses [ID], [CausedBy], [Unique], [Debounce] or the [Serial] key of an ancestor fails the job with
// [FailureInvalidStep], and children that have not been registered yet are not started.
//
//	for _, q := range queries {
//		searches = append(searches, work.Spawn[Hits](ctx, run, "search/"+q.ID, "search", q))
//	}
//	hits, err := work.All(ctx, searches...)
func Spawn[T any](ctx context.Context, run *Run, name, kind string, input any, opts ...Option) *Future[T] {
	ctx = unwatched(ctx)
	f := new(Future[T])
	f.check = func(c *call) progress { return c.childProgress(f.child.Child) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		for {
			if err := c.refresh(ctx, f.check(c).Condition); err != nil {
				return nil, err
			}
			if child := c.run.journal.children.finished[f.child.Child]; child != nil {
				return child.Outcome(f.path, f.child), nil
			}
			if err := c.awaitEvent(ctx, c.waitFor(ctx, f.check)); err != nil {
				return nil, err
			}
		}
	}
	f.result = func(ctx context.Context, c *call, outcome *journal.Entry) (T, error) {
		value, err := c.childResult(ctx, f.child, outcome)
		if err != nil {
			var none T
			return none, err
		}
		return decodeReceived[T](c, f.child.Path, &journal.Entry{Name: f.child.Path.String(), Sequence: f.child.Sequence, Value: value})
	}
	var child registry.ProcessRegistration
	var invalid error
	var altered *alteration
	if run != nil { // an input's MarshalJSON is the handler's code, so it runs without the lock
		child, invalid = run.newChild(kind, input, opts)
		if invalid == nil && kind == run.Kind() {
			altered = alterationOfInput(input)
		} else if invalid == nil {
			altered = lossOf("input", input)
		}
	}
	if altered != nil {
		altered.wrong = false // the input may be meant for the conversion, and 0.3.0 has allowed that
	}
	f.verify = func(c *call, outcome *journal.Entry) error {
		if outcome != nil && !rules.Strict(&run.process) {
			return nil // 0.3.0 has let a job use the result of a child whose kind was renamed since
		}
		if start := c.replay.Start(f.path); start != nil && start.JobKind != kind {
			return c.end(Code(FailureStepChanged, fmt.Errorf("child %q is recorded with the kind %q, not %q: give the new child a new name", f.path, start.JobKind, kind)))
		}
		return nil
	}
	f.create(ctx, run, name, journal.KindSpawn, func(c *call) error {
		if c.replay.Start(f.path) != nil {
			return nil
		}
		rejected := c.tolerate(fmt.Sprintf("the input of child %q", f.path), altered)
		return c.spawn(ctx, &f.future, child, cmp.Or(invalid, rejected))
	})
	return f
}

// Detached makes a child of [Spawn] the root of a tree of its own. It keeps running when its parent
// is canceled or finishes, and retention treats it like a job with [CausedBy].
func Detached() Option {
	return func(r *registry.ProcessRegistration) { parentLinkOf(r).Detached = true }
}

// Compensating protects a child of [Spawn] that undoes other work, such as a refund: the cancellation of
// its parent does not reach it. As after any cleanup, the parent can then be continued only with --from.
//
// Before storage format 4, the child is protected only until its parent has finished, so await it.
func Compensating() Option {
	return func(r *registry.ProcessRegistration) { parentLinkOf(r).Compensating = true }
}

func parentLinkOf(r *registry.ProcessRegistration) *registry.ParentLink {
	r.Parent = cmp.Or(r.Parent, new(registry.ParentLink))
	return r.Parent
}

// newChild builds the registration of a child, except for its name.
func (r *Run) newChild(kind string, input any, opts []Option) (registry.ProcessRegistration, error) {
	var id string
	inherit := func(child *registry.ProcessRegistration) {
		jobs.Inherit(child, &r.process, nowMs())
		id = child.ID
	}
	child, err := newRegistration(kind, input, append([]Option{inherit}, opts...))
	if err != nil {
		return child, err
	}
	if child.ID != id || child.Provenance.CausedBy != nil {
		return child, errors.New("a child is identified by its name: leave out work.ID and work.CausedBy")
	}
	if rules.Merges(&child) {
		return child, errors.New("a child cannot be merged into another job: leave out work.Unique and work.Debounce, or submit the job in a step")
	}
	err = jobs.Adopt(&child, &r.process)
	return child, err
}

const (
	// spawnDelay is how long after a Spawn the pending children are registered, unless another call
	// needs them sooner or another Spawn follows.
	spawnDelay = 5 * time.Millisecond
	// maxPendingBytes limits the inputs that wait for registration.
	maxPendingBytes = 32 << 20
)

// spawning is the part of a pass that collects children into batches. Spec 9.9.
type spawning struct {
	// pending has the children that are not registered yet. They leave it after their write, so that
	// other goroutines wait for that too.
	pending      []journal.Write
	pendingBytes int
	// lost is why the pending children will never be registered.
	lost  error
	timer *time.Timer
	// submitEnds has what the hooks of the pending children have returned, by the child's ID.
	submitEnds map[string]submitEnds
}

// spawn adds a child to the pending ones.
func (c *call) spawn(ctx context.Context, f *future, child registry.ProcessRegistration, invalid error) error {
	err := c.mayProceed(string(f.path))
	if err == nil {
		err = c.skipInDryRun(ctx, f.path.String(), f.path)
	}
	if err == nil {
		err = c.prepareSpawn(ctx, f.path, &child, invalid)
	}
	after := c.replay.LastFailure()
	if err == nil && hooksOf(ctx) != nil {
		err = c.beginSpawn(ctx, f.path, &child)
	}
	if err != nil {
		return err
	}
	f.child = journal.Spawn(f.path, &child, after, c.run.stopRequested())
	f.child.Cleanup = c.cleanup
	c.pending = append(c.pending, journal.Write{Entry: f.child, Child: &child})
	c.pendingBytes += len(child.Input.Metadata)
	if c.pendingBytes > maxPendingBytes {
		return c.registerPending(ctx)
	}
	if p := c.pass; p.timer == nil {
		p.timer = time.AfterFunc(spawnDelay, func() {
			p.run.journal.mu.Lock()
			defer p.run.journal.mu.Unlock()
			_ = p.registerPending(ctx) // an error stops the pass
		})
	} else {
		p.timer.Reset(spawnDelay)
	}
	return nil
}

// prepareSpawn returns an error if a child must not start.
func (c *call) prepareSpawn(ctx context.Context, path journal.Path, child *registry.ProcessRegistration, invalid error) error {
	err := c.prepareStart(ctx, path.String())
	// Such a child is often not awaited, so nothing else would show the interruption.
	if link := child.Parent; err == errInterrupted && link != nil && (link.Detached || link.Compensating) {
		c.run.warn(journal.WarningStepDropped, fmt.Sprintf("child %q was not started, because its context is done: in a cleanup, use context.WithoutCancel", path))
	}
	if err != nil {
		return err
	}
	if invalid = cmp.Or(invalid, c.replay.CheckWidth(len(c.pending))); invalid != nil {
		return c.end(Fail(FailureInvalidStep, fmt.Errorf("child %q: %w", path, invalid)))
	}
	return nil
}

// registerPending registers the pending children. An error also stops the pass.
func (p *pass) registerPending(ctx context.Context) error {
	if len(p.pending) == 0 {
		return nil
	}
	j := &p.run.journal
	return j.exclusively(j.spawning, func() error {
		for len(p.pending) > 0 && p.lost == nil {
			if errors.Is(p.stop, errFinal) { // the job is about to fail
				p.lost = p.stop
				break
			}
			written, err := p.run.recordSome(ctx, p.pending)
			if errors.Is(err, registry.ErrUnsupported) && journal.DowngradeCompensating(p.pending) {
				continue
			}
			p.endSpawns(p.pending[:written], nil)
			p.pending, p.pendingBytes = p.pending[written:], 0
			if err != nil {
				p.lost = spawnError(err)
				p.halt(p.lost)
			}
		}
		if len(p.pending) == 0 {
			return nil
		}
		p.endSpawns(p.pending, p.lost)
		return p.lost
	})
}

func spawnError(err error) error {
	switch {
	case err == ErrWaiting: // the attempt has yielded, and its replay spawns them
		return err
	case journal.NeverStored(err):
		return Fail(FailureInvalidStep, fmt.Errorf("cannot spawn children: %w", err))
	case errors.Is(err, registry.ErrPermissionDenied):
		return Code(FailureSpawnDenied, fmt.Errorf("cannot spawn children: %w: %s", err, journal.SpawnDeniedAdvice))
	case errors.Is(err, registry.ErrUnsupported):
		return fmt.Errorf("work.Spawn needs a cluster with storage format 3: upgrade all nodes (%w)", err)
	}
	return fmt.Errorf("cannot spawn children: %w", err)
}

// settlePending is called before an entry is written. A step must not get an outcome without its
// children, because a replay would not spawn them again.
func (c *call) settlePending(ctx context.Context, entry *journal.Entry) error {
	err := c.registerPending(ctx)
	inside := func(w journal.Write) bool {
		return entry.Kind == journal.KindCounted || journal.Within(string(w.Entry.Path), string(entry.Path))
	}
	if err != nil && slices.ContainsFunc(c.pending, inside) {
		return c.end(err)
	}
	return nil
}
