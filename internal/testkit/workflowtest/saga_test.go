package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// sagasPerProgram scales a selection, since a saga is not crashed at every point.
	sagasPerProgram = 8
	maxRepairs      = 5
	// triesPerRepair is high, so that the operator finds whichever repair the registry accepts.
	triesPerRepair = 12
	// stalledAfter is far more than any saga needs.
	stalledAfter = 20 * time.Second

	rejectsSafeRepair = "a safe repair was rejected"
)

var sagaCoverage = []string{
	"accepted continue", "accepted rerun", "accepted from", "accepted restart",
	"accepted continue of a child", "accepted rerun of a child", "accepted from of a child", "accepted restart of a child",
	"rejected continue", "rejected rerun", "rejected from", "rejected restart of a child",
	"required the usual continue", "required a map's failed items", "required an undo", "required a restart", "finished an undo",
	"canceled", "deployed",
}

func TestGeneratedSagas(t *testing.T) {
	s, seen := selected(t), counts{}
	for seed := s.first; seed < s.first+s.count*sagasPerProgram; seed++ {
		if err := playSaga(t, uint64(seed), seen); err != nil {
			t.Errorf("%v\nTo repeat it, set %s=%d,1", err, seedsVariable, seed)
		}
	}
	t.Log(seen)
	for _, name := range sagaCoverage {
		if seen[name] == 0 && !isSelectedByHand() {
			t.Errorf("no trial has covered %q", name)
		}
	}
}

// operator runs one saga, and applies random repairs to its jobs, none of which has an override.
type operator struct {
	*shop
	saga     *saga
	registry *memory.Registry
	random   *rand.Rand
	counts   counts
	// isUsual means that the job has had only plain continues since its last restart.
	isUsual bool
	// owedUndo, unless nil, is a step that the current round has to finish.
	owedUndo *block
	// journals has those of the failed jobs at the end of the last round, and journal that of the repaired one.
	journals map[string]string
	journal  string
}

// sagaRepair is a command of the operator.
type sagaRepair struct {
	id string
	registry.Continuation
}

func (r sagaRepair) verb() string {
	switch {
	case r.Restart:
		return "restart"
	case r.Rerun != nil:
		return "rerun"
	case r.From != "":
		return "from"
	}
	return "continue"
}

func (r sagaRepair) String() string {
	if r.Rerun != nil {
		return fmt.Sprintf("%s: rerun %q", r.id, r.Rerun.Names)
	}
	return strings.TrimSpace(r.id + ": " + r.verb() + " " + r.From)
}

func playSaga(t *testing.T, seed uint64, seen counts) error {
	o := &operator{shop: newShop(seed), saga: generateSaga(seed), random: rand.New(rand.NewPCG(seed, 3)), counts: seen, isUsual: true}
	synctest.Test(t, func(t *testing.T) { o.drive(t.Context()) })
	if o.problem == "" {
		return nil
	}
	return fmt.Errorf("%s\nseed %d: %v\n%s\nThe journal before the last repair:\n%s", o.problem, seed, o.saga.root, strings.Join(o.story, "\n"), o.journal)
}

func (o *operator) chance(probability float64) bool { return o.random.Float64() < probability }

func (o *operator) check(err error) {
	o.locked(func() { o.expect(err == nil || errors.Is(err, registry.ErrTerminal), "a call has failed", err) })
}

func (o *operator) drive(ctx context.Context) {
	o.registry = memory.New()
	o.failureRate = choose(o.random, 0.3, 0.5, 0.8)
	_, err := work.Submit(ctx, o.registry, o.saga.root.variant, o.saga.root.number, append(sagaOptions(), work.ID(jobID))...)
	o.check(err)
	var worker sync.WaitGroup
	defer worker.Wait()
	serving, stop := context.WithCancel(ctx)
	defer stop()
	worker.Go(func() { o.check(o.runWorker(serving)) })
	for proceeds := true; proceeds; {
		o.finishRound(ctx)
		o.locked(func() { proceeds = o.problem == "" && o.round < maxRepairs && o.repair(ctx) })
	}
}

type replayLogKey struct{}

func (o *operator) runWorker(ctx context.Context) error {
	worker := work.NewWorker(o.registry, work.WithConcurrency(16), work.WithSweepInterval(time.Hour), work.WithLogger(slog.New(slog.DiscardHandler)))
	handle := func(ctx context.Context, run *work.Run, number int) (string, error) {
		job := o.saga.blocks[number]
		seen := o.beginRun(run.ID(), job, ctx.Value(replayLogKey{}).(*replayLog))
		return "", sagaRun{o.shop, run, seen, job.variant == sagaPlainKind}.execute(ctx, job.parts[0])
	}
	work.HandleWorkflow(worker, sagaWorkflowKind, handle)
	work.Handle(worker, sagaPlainKind, handle)
	return worker.Run(work.ContextWithHooks(ctx, work.Hooks{
		Attempt: func(ctx context.Context, _ *work.Run) (context.Context, func(work.Outcome, string, error)) {
			return context.WithValue(ctx, replayLogKey{}, &replayLog{}), func(work.Outcome, string, error) {}
		},
	}))
}

// jobs returns the IDs of all jobs that have run, including children that a repair has replaced.
func (o *operator) jobs() []string { return slices.Sorted(maps.Keys(o.replays)) }

// finishRound may cancel a job, and then waits until all jobs have finished.
func (o *operator) finishRound(ctx context.Context) {
	time.Sleep(choose[time.Duration](o.random, 15, 30, 60, 120, 250, 400)*time.Millisecond + time.Millisecond/2)
	var ids []string
	o.locked(func() { ids = o.jobs() })
	if o.owedUndo == nil && o.chance(0.25) {
		// The journal has no trace of a refund that follows a bug and is cut off by force. Spec 17.8.
		o.cancel(ctx, choose(o.random, jobID, choose(o.random, ids...)), o.chance(0.3) && !o.saga.hasBugs)
	}
	for _, id := range ids {
		patience, stop := context.WithTimeout(ctx, stalledAfter)
		_, err := work.AwaitTree(patience, o.registry, id)
		stop()
		if errors.Is(err, context.DeadlineExceeded) { // as when corrected code diverges
			o.stopAll(ctx)
		}
	}
	time.Sleep(time.Second) // the attempts of jobs that were stopped by force wind down
	o.locked(func() {
		if undo := o.owedUndo; undo != nil {
			o.expect(o.finished[undo] != "", "an undo was not finished", undo.name())
			o.counts["finished an undo"]++
		}
	})
}

func (o *operator) stopAll(ctx context.Context) {
	var ids []string
	o.locked(func() {
		ids = o.jobs()
		o.isUsual, o.owedUndo = false, nil
		o.counts["stalled"]++
	})
	for _, id := range ids {
		o.cancel(ctx, id, true)
	}
}

func (o *operator) cancel(ctx context.Context, id string, force bool) {
	var err error
	if force {
		_, err = o.registry.AppendEvent(ctx, id, registry.ForcedCancelRequest(id, nil), nil)
	} else {
		err = work.Cancel(ctx, o.registry, id, "stop")
	}
	o.check(err)
	if err == nil {
		o.locked(func() {
			o.tell("  %s is canceled, force=%t", id, force)
			o.counts["canceled"]++
			o.hasLeftChild = true
			// Without a rehearsal, any cleanup of a canceled job may be an undo.
			o.hasReacted = o.hasReacted || o.saga.plainShare > 0
		})
	}
}

func (o *operator) canBeRepaired(ctx context.Context, id string) bool {
	job, err := work.Status(ctx, o.registry, id)
	return err == nil && job.State.Terminal() && job.State != registry.StateCompleted
}

// repair begins the next round, and reports whether the registry has accepted a repair.
func (o *operator) repair(ctx context.Context) bool {
	ids := slices.DeleteFunc(o.jobs(), func(id string) bool { return !o.canBeRepaired(ctx, id) })
	if len(ids) == 0 {
		return false
	}
	o.journals = make(map[string]string)
	for _, id := range ids {
		o.journals[id] = o.readJournal(ctx, id)
	}
	o.round++
	o.failureRate = choose(o.random, 0, 0, 0.3, 0.6)
	o.hasLeftChild, o.owedUndo = false, nil
	if o.saga.hasBugs && !o.isDeployed && o.chance(0.6) {
		o.isDeployed = true
		o.tell("the bugs are fixed")
		o.counts["deployed"]++
	}
	o.requireSafeRepairs(ctx, ids)
	for range triesPerRepair {
		if o.apply(ctx, o.randomRepair(choose(o.random, ids...))) {
			return true
		}
	}
	return o.apply(ctx, sagaRepair{ids[0], registry.Continuation{Restart: true}})
}

func (o *operator) randomRepair(id string) sagaRepair {
	r := sagaRepair{id: id}
	ends := o.replays[id].ends
	switch draw := o.random.Float64(); {
	case draw < 0.03, id != jobID && draw < 0.1:
		r.Restart = true
	case draw < 0.3 || len(ends) == 0:
	case draw < 0.45:
		r.From = choose(o.random, ends...).path
	case draw < 0.55 && len(o.failedUndos(id)) > 0:
		r.Rerun = rerunOf(o.failedUndos(id))
	default:
		r.Rerun = &registry.Rerun{}
		for range choose(o.random, 1, 1, 1, 2, 2, 3) {
			r.Rerun.Names = append(r.Rerun.Names, o.randomName(ends))
		}
	}
	return r
}

func (o *operator) randomName(ends []callEnd) string {
	unsuccessful := slices.DeleteFunc(slices.Clone(ends), func(end callEnd) bool { return end.err == nil })
	if len(unsuccessful) > 0 && o.chance(0.8) {
		ends = unsuccessful
	}
	end := choose(o.random, ends...)
	if o.chance(0.7) {
		return end.path
	}
	return choose(o.random, "*"+end.kind+" *", "*"+end.kind+" *", "* *", "map */*", "work.timeout/*", "work.cancel/*")
}

func rerunOf(ends []callEnd) *registry.Rerun {
	rerun := &registry.Rerun{}
	for _, end := range ends {
		rerun.Names = append(rerun.Names, end.path)
	}
	return rerun
}

// apply has the shop's lock, so the jobs get no further before the shop knows what the operator has named.
func (o *operator) apply(ctx context.Context, r sagaRepair) bool {
	what := r.verb()
	if r.id != jobID {
		what += " of a child"
	}
	if _, err := o.registry.ContinueProcess(ctx, r.id, r.Continuation); err != nil {
		o.counts["rejected "+what]++
		return false
	}
	o.counts["accepted "+what]++
	log := o.replays[r.id]
	o.journal = o.journals[r.id]
	o.tell("%v (%s)", r, log.job.name())
	o.allowRepeats(func(step *block) bool {
		isNamed := func(end callEnd) bool { return end.block == step && slices.Contains(r.Rerun.Names, end.path) }
		if r.Rerun != nil {
			return slices.ContainsFunc(log.ends, isNamed)
		}
		return log.job.contains(step) && (r.Restart || r.From != "" && !o.precedes(log, step, r.From))
	})
	o.isUsual = r.id == jobID && (r.Restart || o.isUsual && what == "continue")
	if r.id == jobID && r.Restart {
		o.hasReacted = false
	}
	o.owedUndo = o.undoOwedBy(r)
	return true
}

func (o *operator) readJournal(ctx context.Context, id string) string {
	page, err := o.registry.EventsAfter(ctx, id, 0, registry.PageRequest{Size: 100})
	o.expect(err == nil, "the journal cannot be read", err)
	var lines strings.Builder
	for _, event := range page.Items {
		fmt.Fprintf(&lines, "%d %.300s\n", event.Sequence, event.Payload)
	}
	return lines.String()
}

// requireSafeRepairs previews the repairs that must need no override.
func (o *operator) requireSafeRepairs(ctx context.Context, ids []string) {
	require := func(what string, r sagaRepair) {
		o.counts["required "+what]++
		if _, err := o.registry.PreviewContinue(ctx, r.id, r.Continuation); err != nil && o.problem == "" {
			o.expect(false, rejectsSafeRepair, what, r, err)
			o.story = append(o.story, "The journal before the rejection:", o.journals[r.id])
		}
	}
	if ids[0] == jobID {
		require("a restart", sagaRepair{jobID, registry.Continuation{Restart: true}})
		if what := o.usualContinue(); what != "" {
			require(what, sagaRepair{id: jobID})
		}
	}
	isFirst := o.round == 1 // later, a child may have been replaced
	for _, id := range ids {
		if undos := o.failedUndos(id); len(undos) > 0 && o.isUsual && (id == jobID || isFirst) {
			require("an undo", sagaRepair{id, registry.Continuation{Rerun: rerunOf(undos)}})
		}
	}
}

// usualContinue describes the plain continue of a job whose code has only passed its errors on, and is otherwise "".
func (o *operator) usualContinue() string {
	if !o.isUsual || o.hasReacted || o.saga.hasBugs {
		return ""
	}
	if log := o.replays[jobID]; log.job.variant == sagaPlainKind && o.needsRehearsal(log) {
		return ""
	}
	if slices.ContainsFunc(o.replays[jobID].ends, func(end callEnd) bool { return end.hasFailed() && strings.HasPrefix(end.path, "map ") }) {
		return "a map's failed items"
	}
	return "the usual continue"
}

// needsRehearsal reports whether a journal alone cannot show that a continue is safe. A cleanup may have undone
// work after an error of the handler's own code, and one branch may have reacted to the failure of another.
func (o *operator) needsRehearsal(log *replayLog) bool {
	failedInCleanup := func(end callEnd) bool { return end.inCleanup && (end.hasFailed() || end.wasGivenUp()) }
	hasBranches := func(b *block) bool { return b.kind == "parallel" && log.job.contains(b) }
	return slices.ContainsFunc(log.ends, failedInCleanup) || slices.ContainsFunc(o.saga.blocks, hasBranches)
}

// failedUndos returns the refunds that have failed in the cleanups of a job. It returns none if a call
// was given up after the first, because the operator has to decide about that call too.
func (o *operator) failedUndos(id string) (undos []callEnd) {
	for _, end := range o.replays[id].ends {
		if end.wasGivenUp() && len(undos) > 0 {
			return nil
		}
		if end.inCleanup && end.hasFailed() && (end.kind == "refund" || end.kind == "job") {
			undos = append(undos, end)
		}
	}
	return undos
}

// undoOwedBy returns the refund that must succeed after a repair which names just the failed ones. The way to
// the other refunds may lead through a call outside a cleanup.
func (o *operator) undoOwedBy(r sagaRepair) *block {
	undos := o.failedUndos(r.id)
	// A call that was given up may be made again, and stop the job before the refund.
	givesUp := slices.ContainsFunc(o.saga.blocks, func(b *block) bool { return b.kind == "timeout" || b.variant == "canceling" })
	if o.failureRate > 0 || o.isDeployed || givesUp || r.Rerun == nil || !slices.Equal(r.Rerun.Names, rerunOf(undos).Names) {
		return nil
	}
	if undos[0].kind != "refund" || o.isOutdated(r.id, undos[0].block) {
		return nil
	}
	return undos[0].block
}
