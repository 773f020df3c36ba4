package workload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// openTrees limits the trees that are tended at once.
	openTrees = 8
	// treeLabel is the key of the label that all jobs of a tree inherit. Its value is the root's ID.
	treeLabel = "tree"
	// stallTimeout is how long after the load no job in any tree may start before the remaining trees
	// count as stuck. It is well above every timer, lease and cleanup timeout in a tree.
	stallTimeout = 15 * time.Second
)

// tree is an operator who tends one tree: submits it, cancels or continues it, reads it and prunes
// it. Writes use the patient client, so that none arrives after the operator has moved on.
type tree struct {
	*Workers
	history.Tree
	plan history.TreePlan
	fate fate
	// kept trees are not pruned, so that the replicas are compared with trees in their state.
	kept            bool
	submitted, done bool
	// due is when the tree meets its fate.
	due time.Time
	// straggler is the ID of the child that keeps a straggling tree from expiring.
	straggler string
}

// growTrees submits and tends trees until the load ends.
func (ws *Workers) growTrees(load context.Context) {
	for load.Err() == nil && !ws.prepareTrees(load) {
		ws.rest(load, 200*time.Millisecond, 400*time.Millisecond)
	}
	var tending sync.WaitGroup
	defer tending.Wait()
	tending.Go(func() {
		for ; load.Err() == nil; ws.rest(load, 200*time.Millisecond, time.Second) {
			// This selects jobs below roots, and must delete only the detached ones.
			_, _ = ws.outside.PruneProcesses(load, math.MaxInt64, registry.ProcessListFilter{Kind: worker.BranchKind})
		}
	})
	open := make(chan struct{}, openTrees)
	for i := 0; load.Err() == nil; i++ {
		open <- struct{}{}
		t := &tree{Workers: ws, fate: fates[i%len(fates)], kept: ws.Quota == 0 && ws.draw(4) == 0}
		if t.fate == crowded && ws.Quota > 0 { // a crowd would move the state between the levels of a fill
			t.fate = canceled
		}
		t.Root, t.Hasty = fmt.Sprintf("tree-%04d", i), !t.kept && t.fate != crowded && ws.draw(4) == 0
		if ws.ExpiresTrees && i%stragglingTrees == 1 {
			t.fate, t.kept, t.Hasty = straggling, true, true
		}
		t.plan = ws.makeTreePlan(t.Root, t.fate)
		ws.trees = append(ws.trees, t)
		tending.Go(func() { t.tend(load); <-open; t.watchExpiry(load, false) })
		ws.rest(load, 200*time.Millisecond, 600*time.Millisecond)
	}
}

// prepareTrees sets the limit and the retention rules, and reports whether trees can be submitted.
func (ws *Workers) prepareTrees(ctx context.Context) bool {
	if ws.ExpiresTrees && ws.setRetention(ctx) != nil {
		return false
	}
	return ws.outside.SetLimit(ctx, registry.LimitTarget{Key: worker.TreeLimitKey}, registry.Limit{Running: new(uint64(history.TreeSlots))}) == nil
}

// finishTrees tends the submitted trees until they are done or stuck, and records them.
func (ws *Workers) finishTrees(ctx context.Context) (err error) {
	moving, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		defer stop()
		for ws.treeStartNs.Store(ws.recorder.NowNs()); moving.Err() == nil && ws.recorder.NowNs()-ws.treeStartNs.Load() < int64(stallTimeout); {
			ws.rest(moving, 100*time.Millisecond, 200*time.Millisecond)
		}
	}()
	var tending sync.WaitGroup
	for _, t := range ws.trees {
		tending.Go(func() { t.tend(moving); t.watchExpiry(moving, true) })
	}
	tending.Wait()
	for _, t := range ws.trees {
		if t.ReadNs == 0 {
			t.Hasty = false
			err = errors.Join(err, t.read(context.WithoutCancel(ctx)))
		}
		ws.recorder.Tree(t.Tree)
	}
	return err
}

// tend advances until the tree is done or ctx ends. After an error, the next turn tries again.
func (t *tree) tend(ctx context.Context) {
	for ; !t.done && ctx.Err() == nil; t.rest(ctx, 50*time.Millisecond, 250*time.Millisecond) {
		_ = t.advance(context.WithoutCancel(ctx))
	}
}

func (t *tree) advance(ctx context.Context) error {
	switch {
	case !t.submitted:
		return t.plant(ctx)
	case t.ReadNs > 0:
		return t.prune(ctx)
	}
	root, err := t.outside.GetProcess(ctx, t.Root)
	switch {
	case err != nil:
		return err
	case !root.Status.State.Terminal():
		return t.disturb(ctx, &root)
	case root.Status.AwaitOutput.Code == history.ProviderDown:
		return t.resume(ctx)
	case t.Hasty || running(&root) == 0:
		return t.read(ctx)
	}
	return nil
}

func running(r *registry.ProcessRecord) uint64 {
	if r.Descendants == nil {
		return 0
	}
	return r.Descendants.Running
}

func (t *tree) plant(ctx context.Context) error {
	after := time.Duration(100+t.draw(1500)) * time.Millisecond
	options := append(worker.TreeOptions(t.plan.TreePlace), work.ID(t.Root), work.Label(treeLabel, t.Root))
	if t.fate == timedOut {
		options = append(options, work.Timeout(time.Second))
	}
	_, err := work.Submit(ctx, t.patient, worker.RootKind, t.plan, options...)
	t.submitted, t.due = err == nil, time.Now().Add(after)
	return err
}

// disturb lets a running tree meet its fate, when that is due.
func (t *tree) disturb(ctx context.Context, root *registry.ProcessRecord) error {
	switch {
	case t.fate == undisturbed || t.fate == timedOut || time.Now().Before(t.due) || running(root) == 0 && t.CanceledNs == 0 && t.draw(8) > 0:
		return nil
	case t.fate == trimmed:
		return t.trim(ctx)
	case t.fate == crowded && running(root) < crowdSize:
		return nil
	case t.fate == straggling && t.straggler == "":
		return t.leaseStraggler(ctx)
	}
	again, request := t.CanceledLife == root.Life, registry.CancelRequest(t.Root, nil)
	if t.fate == forced && (again || t.draw(4) > 0) {
		request = registry.ForcedCancelRequest(t.Root, nil)
	} else if again {
		return nil
	}
	if _, err := t.patient.AppendEvent(ctx, t.Root, request, nil); err != nil || again {
		return err
	}
	t.CanceledNs, t.CanceledLife = t.recorder.NowNs(), root.Life
	if t.fate == crowded {
		return t.probe(ctx)
	}
	return nil
}

// probe asks for a job of the crowd while the cancellation is on its way down. It must get none.
func (t *tree) probe(ctx context.Context) error {
	const name = "probe"
	claims, err := t.outside.ClaimNext(ctx, registry.ClaimNextRequest{
		Owner: registry.LeaseOwnerIdentity{OwnerID: name, IncarnationID: t.Root}, TTLMs: 1000, Limit: 1, Kinds: []string{worker.CrowdKind(t.Root)},
	})
	for _, c := range claims {
		job := treeJobOf(&c.Record)
		t.recorder.TreeAttempt(history.TreeAttempt{
			TreePlace: job.TreePlace, Job: job.ID, Worker: name, Life: job.Life, Token: c.Lease.FencingToken, ClaimedMs: c.Lease.ClaimedAtMs, BeganNs: t.recorder.NowNs(),
		})
		_, err = t.patient.CompleteProcess(ctx, job.ID, success("null"), c.Lease.Fence())
	}
	return err
}

// trim cancels one running job below the root.
func (t *tree) trim(ctx context.Context) error {
	jobs, err := t.list(ctx)
	jobs = slices.DeleteFunc(jobs, func(j history.TreeJob) bool { return j.ID == t.Root || j.State.Terminal() || j.Detached })
	if len(jobs) == 0 {
		return err
	}
	t.fate = undisturbed
	return work.Cancel(ctx, t.patient, drawOf(t.Workers, jobs...).ID, "trimmed")
}

// resume continues or restarts a root that the outage has failed, unless a bulk operation is faster.
// A tree in which a job has cleaned up can only be restarted.
func (t *tree) resume(ctx context.Context) error {
	if t.draw(4) > 0 {
		return nil
	}
	_, err := t.patient.ContinueProcess(ctx, t.Root, registry.Continuation{Restart: t.draw(6) == 0})
	if errors.Is(err, registry.ErrInvalidArgument) {
		t.recorder.Note("%s was not continued: %v", t.Root, err)
		_, err = t.patient.ContinueProcess(ctx, t.Root, registry.Continuation{Restart: true})
	}
	return err
}

func (t *tree) read(ctx context.Context) error {
	beganNs := t.recorder.NowNs()
	jobs, err := t.list(ctx)
	if err == nil {
		t.Jobs, t.ReadNs, t.done = jobs, beganNs, t.kept
	}
	return err
}

// prune deletes the root, and then waits for the rest of the tree to go.
func (t *tree) prune(ctx context.Context) error {
	if !t.Pruned || slices.Contains(t.Left, t.Root) {
		if t.Quota > 0 { // a fill must not shrink
			if !t.belowQuota.TryLock() {
				return nil
			}
			defer t.belowQuota.Unlock()
		}
		if _, err := t.patient.PruneProcesses(ctx, math.MaxInt64, registry.ProcessListFilter{IDPrefix: t.Root}); err != nil {
			return err
		}
	}
	jobs, err := t.list(ctx)
	if err != nil {
		return err
	}
	t.Pruned, t.Left = true, attachedIDs(jobs)
	t.done = len(t.Left) == 0
	return nil
}

func attachedIDs(jobs []history.TreeJob) (ids []string) {
	for _, j := range jobs {
		if !j.Detached {
			ids = append(ids, j.ID)
		}
	}
	return ids
}

// list finds the jobs of the tree by their label, which does not depend on the index of children.
func (t *tree) list(ctx context.Context) (jobs []history.TreeJob, _ error) {
	filter := registry.ProcessListFilter{Status: registry.StatusAny, Labels: []registry.Label{{Key: treeLabel, Value: t.Root}}}
	records, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return t.outside.ListProcesses(ctx, filter, page)
	})
	for i := range records {
		jobs = append(jobs, treeJobOf(&records[i]))
	}
	return jobs, err
}

func treeJobOf(r *registry.ProcessRecord) history.TreeJob {
	j := history.TreeJob{
		ID: r.ID, Life: r.Life, State: r.Status.State, Code: rules.FailureCode(r), EndedMs: r.EndedAtMs, Cancellation: r.Runs.Cancellation, PastLives: r.PastLives,
	}
	_ = json.Unmarshal(r.Input.Metadata, &j.TreePlace) // the checker reports a job without a place
	if r.Descendants != nil {
		j.Descendants = *r.Descendants
	}
	return j
}
