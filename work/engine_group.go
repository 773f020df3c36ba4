package work

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func (r *plainRun) join(ctx context.Context, kind journal.Group, futures []*future, collect func([]any) any) future {
	if err := checkMembers(ctx, futures); err != nil {
		return future{err: err}
	}
	f := &plainFuture{run: r}
	g := f.group(ctx, kind, futures)
	g.failFast = kind == journal.GroupAll
	for _, member := range g.members {
		f.signalWaits = append(f.signalWaits, member.signalWaits...)
	}
	f.check = g.checkAll
	f.resolve = g.resolveAll
	f.result = func(ctx context.Context, c *call, outcome *journal.Entry) (any, error) {
		if len(outcome.Causes) > 0 {
			if err := c.failures(f.path, outcome.Causes); g.failFast {
				return nil, err
			}
		}
		if err := c.run.readChildren(ctx, g.joinChildren(c)); err != nil {
			return nil, c.workerError(err)
		}
		values := make([]any, len(futures))
		var failures []error
		for i, member := range g.members {
			var err error
			member.awaited = true
			if !member.empty && member.recorded(c) == nil {
				// A question that could not be sent again has to replay its rounds.
				_, err = member.outcome(context.WithoutCancel(ctx), c)
			}
			switch recorded := member.recorded(c); {
			case err == errDryRun:
				err = nil
			case err != nil:
			case member.empty:
				values[i] = futures[i].emptyValue
			case recorded.Failure():
				failures = append(failures, stepErrorOf(recorded))
			default:
				values[i], err = member.result(ctx, c, recorded)
			}
			if err != nil && err == c.stop {
				return nil, err
			} else if err != nil { // those of an inner group
				failures = append(failures, err)
			}
		}
		return collect(values), errors.Join(failures...)
	}
	return f.public()
}

func (r *plainRun) selectFirst(ctx context.Context, futures []*future) (int, error) {
	if err := checkMembers(ctx, futures); err != nil {
		return 0, err
	}
	f := &plainFuture{run: r}
	g := f.group(ctx, journal.GroupSelect, futures)
	f.check = g.checkAny
	f.resolve = g.resolveAny
	f.result = func(_ context.Context, c *call, outcome *journal.Entry) (any, error) {
		if i := slices.IndexFunc(g.members, func(m *plainFuture) bool { return m.path == outcome.Winner }); i >= 0 {
			if winner := g.members[i]; !winner.progress(c).failed {
				c.deliver(winner.signalWaits...) // the handler may only need to know which has won
			}
			return i, nil
		}
		return nil, c.missing(f.path, "winner")
	}
	return typed[int](r.await(ctx, new(f.public()))) // in a dry run, the first wins
}

// failures returns the step errors of recorded failures.
func (c *call) failures(group journal.Path, paths []journal.Path) error {
	errs := make([]error, len(paths))
	for i, path := range paths {
		failure := c.replay.Outcome(path)
		if failure == nil || !failure.Failure() {
			return c.missing(group, "cause")
		}
		errs[i] = stepErrorOf(failure)
	}
	return errors.Join(errs...)
}

// group is the set of futures that a Join, Settle or Select waits for. Spec 9.10.
type group struct {
	members  []*plainFuture
	failFast bool
}

// group makes f the future of a group.
func (f *plainFuture) group(ctx context.Context, kind journal.Group, futures []*future) *group {
	g := &group{members: make([]*plainFuture, len(futures))}
	paths := make([]journal.Path, len(futures))
	for i, member := range futures {
		wait, _ := member.wait.(*plainFuture)
		if wait == nil {
			wait = &plainFuture{empty: member.empty}
		}
		g.members[i], paths[i] = wait, wait.path
		if kind == journal.GroupSettle {
			paths[i] = paths[i].Awaited() // it skips the interrupted waits, however many there were
		}
	}
	c := f.run.enter(ctx, namedCall)
	defer c.leave()
	f.path = kind.Path(c.scope, paths)
	if f.err = c.load(ctx); f.err != nil {
		return g
	}
	c.replay.Reach(f.path)
	for _, m := range g.members {
		if m.run != f.run && !m.empty {
			f.err = c.end(Fail(FailureInvalidStep, errors.New("a future does not belong to this attempt: create it in the handler that waits for it")))
		}
	}
	if kind == journal.GroupSettle && f.err == nil {
		g.skipInterruptedWaits(c, c.replay.Outcome(f.path))
	}
	return g
}

// skipInterruptedWaits makes the group wait for the children themselves. outcome is the group's, which has
// the interruptions as its causes if an older worker has recorded it.
func (g *group) skipInterruptedWaits(c *call, outcome *journal.Entry) {
	interrupted := func(m *plainFuture) bool {
		if recorded := m.recorded(c); recorded != nil {
			return recorded.Kind == journal.KindInterrupted && (outcome == nil || !slices.Contains(outcome.Causes, m.path))
		}
		return m.failedUnrecorded() != nil && m.interrupted
	}
	for _, m := range g.members {
		for m.child != nil && interrupted(m) {
			m.waitAgain()
		}
	}
}

// refresh brings the members up to date. It returns the error with which one could not be created or
// awaited, unless that has become its outcome.
func (g *group) refresh(ctx context.Context, c *call, check func(*call) progress) error {
	if err := c.refresh(ctx, check(c).Condition); err != nil {
		return err
	}
	for _, m := range g.members {
		if err := m.adopt(c, m.failedUnrecorded()); err != nil && err != errDryRun {
			return err
		}
	}
	return nil
}

// checkAll is done when all members are, or in a group that fails fast, when one has failed.
func (g *group) checkAll(c *call) progress {
	all := progress{done: true}
	var firstFailure journal.Readiness
	children, timersMs := registry.ChildWait{FailFast: g.failFast}, uint64(0)
	for _, m := range g.members {
		p := m.progress(c)
		switch {
		case p.done:
			if all.Before(p.Readiness) {
				all.Readiness = p.Readiness
			}
			if p.failed && (!all.failed || p.Before(firstFailure)) {
				all.failed, firstFailure = true, p.Readiness
			}
			all.actionable = all.actionable || m.child == nil && m.recorded(c) == nil && !m.empty && m.err == nil
			all.Signals = append(all.Signals, p.Signals...) // another wait may take the signal first
			continue
		case m.child != nil:
			children.ProcessIDs = append(children.ProcessIDs, m.child.Child)
		case !p.Listens() && len(p.Children) == 0:
			timersMs = max(timersMs, p.UntilMs)
		default:
			all.Add(p.Condition)
		}
		all.done, all.actionable = false, all.actionable || p.actionable
	}
	if all.failed && g.failFast {
		return progress{WaitState: jobs.WaitState{Readiness: firstFailure}, done: true, failed: true}
	}
	all.Add(jobs.Condition{UntilMs: timersMs})
	if len(children.ProcessIDs) > 0 {
		all.Children = append(all.Children, children)
	}
	return all
}

func (g *group) resolveAll(ctx context.Context, c *call) (*journal.Entry, error) {
	for {
		if err := g.refresh(ctx, c, g.checkAll); err != nil {
			return nil, err
		}
		// Signals and answers are taken as they come, so that one which does not decode is replaced.
		for _, m := range g.members {
			if p := m.progress(c); m.child == nil && (p.done || p.actionable) {
				if err := m.advance(ctx, c); err != nil {
					return nil, err
				}
			}
		}
		if p := g.checkAll(c); !p.done || p.actionable {
			if err := c.awaitEvent(ctx, c.waitFor(ctx, g.checkAll)); err != nil {
				return nil, err
			}
			continue
		}
		if err := g.recordChildren(ctx, c); err == errChildContinued {
			continue
		} else if err != nil {
			return nil, err
		}
		causes := g.causes(c)
		p := g.checkAll(c)
		if g.failFast && len(causes) == 0 && (p.failed || !p.done) {
			continue // the failure that ends the wait is not recorded yet
		}
		g.passed(c)
		return &journal.Entry{Kind: journal.KindJoined, Causes: causes, EndedMs: p.ReadyMs}, nil
	}
}

// recordChildren records what the group's outcome does not imply: the failures of children, in the
// order in which they happened, and the results of detached children.
func (g *group) recordChildren(ctx context.Context, c *call) error {
	var writes []journal.Write
	seen := make(map[*plainFuture]bool)
	for _, m := range g.members {
		if m.child == nil || m.recorded(c) != nil || seen[m] {
			continue
		}
		if child := c.run.Journal.Children.Finished[m.child.Child]; child != nil && (child.Failed() || m.child.Detached) {
			writes, seen[m] = append(writes, journal.Write{Entry: child.Outcome(m.path, m.child)}), true
		}
	}
	slices.SortStableFunc(writes, func(a, b journal.Write) int { return cmp.Compare(a.Entry.EndedMs, b.Entry.EndedMs) })
	j := &c.run.Journal
	return j.Exclusively(c.run.failing, func() error {
		for len(writes) > 0 {
			written, err := c.run.recordSome(ctx, writes)
			if err != nil {
				return c.writeError(writes[len(writes)-1].Entry, err) // a failure, if there is any
			}
			writes = writes[written:]
		}
		return nil
	})
}

// causes returns the recorded failures of the members, in the order of the journal.
func (g *group) causes(c *call) []journal.Path {
	var paths []journal.Path
	for _, m := range g.members {
		if outcome := m.recorded(c); outcome != nil && outcome.Failure() {
			paths = append(paths, outcome.Path)
		} else if outcome != nil {
			paths = append(paths, outcome.Causes...)
		}
	}
	slices.SortFunc(paths, func(a, b journal.Path) int {
		return cmp.Compare(c.replay.Outcome(a).Sequence, c.replay.Outcome(b).Sequence)
	})
	return c.replay.Causes(paths)
}

// joinChildren is called for a group whose outcome says that all members have finished. It gives the
// children without an entry their implied success, and returns the IDs of those whose results have
// to be read.
func (g *group) joinChildren(c *call) (ids []string) {
	for _, m := range g.members {
		if m.child == nil {
			continue
		}
		if m.recorded(c) == nil {
			m.implied = &journal.Entry{Kind: journal.KindJoined, Path: m.path}
			if child := c.run.Journal.Children.Finished[m.child.Child]; child != nil {
				m.implied.EndedMs = child.EndedAtMs
			}
		}
		if !m.child.Detached && !m.recorded(c).Failure() {
			ids = append(ids, m.child.Child)
		}
	}
	return ids
}

// passed is called before the group's outcome is recorded for the first time.
func (g *group) passed(c *call) {
	for _, m := range g.members {
		c.passedOutcome(m.path)
	}
}

// first returns the member that wins a Select, or nil.
func (g *group) first(c *call) (winner *plainFuture) {
	var best progress
	for _, m := range g.members {
		if p := m.progress(c); p.done && !c.resolving[m.path] && (winner == nil || p.Before(best.Readiness)) {
			winner, best = m, p
		}
	}
	return winner
}

func (g *group) checkAny(c *call) (some progress) {
	for _, m := range g.members {
		p := m.progress(c)
		some.Add(p.Condition)
		some.actionable = some.actionable || p.actionable && !c.resolving[m.path]
	}
	some.done = g.first(c) != nil
	return some
}

func (g *group) resolveAny(ctx context.Context, c *call) (*journal.Entry, error) {
	for {
		if err := g.refresh(ctx, c, g.checkAny); err != nil {
			return nil, err
		}
		winner := g.first(c)
		// A group knows its time only when it has taken its signals: one may not decode, or be counted twice.
		tentative := winner != nil && winner.progress(c).actionable
		for _, m := range g.members {
			if m == winner || winner == nil && m.progress(c).actionable {
				if err := m.advance(ctx, c); err != nil {
					return nil, err
				}
			}
		}
		if tentative && g.first(c) != winner {
			continue
		}
		if winner != nil && (winner.recorded(c) != nil || winner.empty || winner.err == errDryRun) {
			g.passed(c)
			return &journal.Entry{Kind: journal.KindSelected, Winner: winner.path}, nil
		}
		if err := c.awaitEvent(ctx, c.waitFor(ctx, g.checkAny)); err != nil {
			return nil, err
		}
	}
}
