package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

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
}

func (r *plainRun) spawn(ctx context.Context, name, kind string, input any, opts []Option, t reflect.Type) future {
	ctx = unwatched(ctx)
	f := new(plainFuture)
	f.check = func(c *call) progress { return c.childProgress(f.child.Child) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		for {
			if err := c.refresh(ctx, f.check(c).Condition); err != nil {
				return nil, err
			}
			if child := c.run.Journal.Children.Finished[f.child.Child]; child != nil {
				return child.Outcome(f.path, f.child), nil
			}
			if err := c.awaitEvent(ctx, c.waitFor(ctx, f.check)); err != nil {
				return nil, err
			}
		}
	}
	f.result = func(ctx context.Context, c *call, outcome *journal.Entry) (any, error) {
		value, err := c.childResult(ctx, f.child, outcome)
		if err != nil {
			return nil, err
		}
		return c.decodeReceived(t, f.child.Path, &journal.Entry{Name: f.child.Path.String(), Sequence: f.child.Sequence, Value: value})
	}
	// An input's MarshalJSON is the handler's code, so it runs without the lock.
	child, invalid := r.newChild(kind, input, opts)
	var altered *valuecheck.Alteration
	if invalid == nil {
		altered = r.alterationOfChild(kind, input)
	}
	f.verify = func(c *call, outcome *journal.Entry) error {
		if outcome != nil && !rules.Strict(&r.Process) {
			return nil // a lenient job may use the result of a child whose kind was renamed since
		}
		return c.checkChildKind(f.path, kind)
	}
	return f.create(ctx, r, name, journal.KindSpawn, func(c *call) error {
		if c.replay.Start(f.path) != nil {
			return nil
		}
		rejected := c.tolerate(fmt.Sprintf("the input of child %q", f.path), altered)
		return c.spawn(ctx, f, child, cmp.Or(invalid, rejected))
	})
}

// spawn adds a child to the pending ones.
func (c *call) spawn(ctx context.Context, f *plainFuture, child registry.ProcessRegistration, invalid error) error {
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
	f.child = journal.Spawn(f.path, &child, after, c.run.StopRequested())
	f.child.Cleanup = c.cleanup
	c.pending = append(c.pending, journal.Write{Entry: f.child, Child: &child})
	c.pendingBytes += len(child.Input.Metadata)
	if c.pendingBytes > maxPendingBytes {
		return c.registerPending(ctx)
	}
	if p := c.pass; p.timer == nil {
		p.timer = time.AfterFunc(spawnDelay, func() {
			p.run.Journal.Lock()
			defer p.run.Journal.Unlock()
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
		c.run.Warn(rules.WarningStepDropped, fmt.Sprintf("child %q was not started, because its context is done: in a cleanup, use context.WithoutCancel", path))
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
	j := &p.run.Journal
	return j.Exclusively(p.run.spawning, func() error {
		for len(p.pending) > 0 && p.lost == nil {
			if errors.Is(p.stop, errFinal) { // the job is about to fail
				p.lost = p.stop
				break
			}
			written, err := p.run.recordSome(ctx, p.pending)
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

// beginSpawn calls the Submit hooks for a child, and then repeats the checks before its start, because
// anything may have happened meanwhile.
func (c *call) beginSpawn(ctx context.Context, path journal.Path, child *registry.ProcessRegistration) error {
	var ends submitEnds
	c.run.Journal.Unlocked(func() { _, ends = beginSubmit(ctx, child) })
	if err := c.prepareSpawn(ctx, path, child, nil); err != nil {
		c.run.Journal.AfterUnlock(func() { ends.call(Job{}, err) })
		return err
	}
	if c.submitEnds == nil {
		c.submitEnds = make(map[string]submitEnds)
	}
	c.submitEnds[child.ID] = ends
	return nil
}

func (c *call) childProgress(id string) progress {
	if child, ok := c.run.Journal.Children.Finished[id]; ok {
		return progress{WaitState: jobs.WaitState{Readiness: journal.Readiness{ReadyMs: child.EndedAtMs}}, done: true, failed: child.Failed()}
	}
	return progressOf(jobs.WaitState{Condition: jobs.ChildCondition(id)})
}
