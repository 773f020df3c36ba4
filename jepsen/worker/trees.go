package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// RootKind is the kind of the roots of trees, and BranchKind that of the jobs below them.
	RootKind, BranchKind = "tree", "branch"
	// TreeLimitKey is the limit key of the limited jobs in trees.
	TreeLimitKey = "leaves"
	// treeConcurrency leaves slots free beside the endless jobs of several trees.
	treeConcurrency = 16
	// staleSpawns is how many attempts with children there are for each that loses its lease.
	staleSpawns = 6
)

// CrowdKind is the kind of a tree's crowd, which no worker handles.
func CrowdKind(root string) string { return "crowd-" + root }

// TreeOptions returns the options of the job at a place.
func TreeOptions(place history.TreePlace) []work.Option {
	options := Policy(0)
	if place.CleansUp {
		options = append(options, work.CleanupTimeout(history.CleanupTime))
	}
	if place.Detached {
		options = append(options, work.Detached())
	}
	if place.Limited {
		options = append(options, work.LimitKeys(TreeLimitKey))
	}
	return options
}

// treeAttempt is one attempt at a job in a tree.
type treeAttempt struct {
	*worker
	run *work.Run

	// spawned lets dropLease act only on the first children.
	spawned atomic.Bool
	seenMu  sync.Mutex
	seen    history.TreeAttempt
}

// handleTree makes an attempt at a job in a tree. The result of the job is its ID.
func (w *worker) handleTree(ctx context.Context, run *work.Run, plan history.TreePlan) (string, error) {
	lease, record := run.Lease().Lease(), run.Process()
	a := &treeAttempt{worker: w, run: run, seen: history.TreeAttempt{
		TreePlace: plan.TreePlace, Job: record.ID, Worker: w.Name, Life: record.Life, Token: lease.FencingToken,
		ClaimedMs: lease.ClaimedAtMs, Told: record.Runs.Cancellation != nil, BeganNs: w.nowNs(), Results: make(map[string]string),
	}}
	a.note(func() {})
	w.running.Store(lease.FencingToken, a)
	defer w.running.Delete(lease.FencingToken)
	err := a.do(ctx, plan)
	if _, canceled := run.CancelRequested(); canceled && err != nil && plan.CleansUp {
		err = errors.Join(err, a.cleanUp(context.WithoutCancel(ctx)))
	}
	a.note(func() { a.seen.Suspended = errors.Is(err, work.ErrWaiting) })
	return record.ID, err
}

// note changes what is known of the attempt, and reports it to the harness.
func (a *treeAttempt) note(change func()) {
	a.seenMu.Lock()
	defer a.seenMu.Unlock()
	if now := a.nowNs(); a.run.Lease().Err() == nil {
		a.seen.HeldNs = now
	}
	change()
	a.send(Message{TreeAttempt: &a.seen})
}

// step runs a step that has an effect and then takes some time.
func (a *treeAttempt) step(ctx context.Context, name string, takes time.Duration) error {
	_, err := work.Do(ctx, a.run, name, func(context.Context) (bool, error) {
		a.note(func() { a.seen.EffectsNs = append(a.seen.EffectsNs, a.nowNs()) })
		time.Sleep(takes)
		return true, nil
	})
	return err
}

func (a *treeAttempt) do(ctx context.Context, plan history.TreePlan) error {
	err := a.step(ctx, "first", a.drawTime(0, 60*time.Millisecond))
	if err != nil {
		return err
	}
	switch plan.Does {
	case history.Succeed:
		return nil
	case history.Fail:
		return work.Fail("refused", nil)
	case history.CallProvider:
		if a.providerIsDown() {
			return work.Fail(history.ProviderDown, nil)
		}
		return nil
	case history.Endless:
		for i := 0; err == nil; i++ {
			err = a.step(ctx, fmt.Sprint("beat ", i), history.Beat)
		}
		return err
	}
	return a.fanOut(ctx, plan)
}

// fanOut spawns the children of a plan, and waits for them as the plan says.
func (a *treeAttempt) fanOut(ctx context.Context, plan history.TreePlan) error {
	var children []*work.Future[string]
	for _, child := range plan.Children {
		children = append(children, a.spawn(ctx, BranchKind, child))
	}
	for i := range plan.Crowd {
		children = append(children, a.spawn(ctx, CrowdKind(plan.Root), history.TreePlan{TreePlace: history.TreePlace{Name: fmt.Sprint("crowd ", i)}}))
	}
	switch plan.Does {
	case history.AwaitAll:
		results, err := work.All(ctx, children...)
		a.got(plan.Children, results)
		return err
	case history.ReplaceFailed:
		return a.replaceFailed(ctx, plan.Children, children)
	case history.Race:
		racers := []work.Awaitable{work.Timer(ctx, a.run, "deadline", 700*time.Millisecond)}
		for _, child := range children {
			racers = append(racers, child)
		}
		_, err := work.Select(ctx, racers...)
		return err
	}
	return nil
}

func (a *treeAttempt) replaceFailed(ctx context.Context, plans []history.TreePlan, children []*work.Future[string]) error {
	results, err := work.Settle(ctx, children...).Await(ctx)
	if results == nil {
		return err
	}
	a.got(plans, results)
	var fallbacks []*work.Future[string]
	for i, plan := range plans {
		if results[i] == "" {
			place := history.TreePlace{Name: "instead of " + plan.Name, Replaces: children[i].JobID()}
			fallbacks = append(fallbacks, a.spawn(ctx, BranchKind, history.TreePlan{TreePlace: place, Does: history.Succeed}))
		}
	}
	_, err = work.All(ctx, fallbacks...)
	return err
}

// got notes the results of the children that have succeeded.
func (a *treeAttempt) got(plans []history.TreePlan, results []string) {
	a.note(func() {
		for i, result := range results[:min(len(plans), len(results))] {
			if result != "" {
				a.seen.Results[plans[i].Name] = result
			}
		}
	})
}

// cleanUp waits for a child, so that a cleanup is suspended and resumed too.
func (a *treeAttempt) cleanUp(ctx context.Context) error {
	plan := history.TreePlan{TreePlace: history.TreePlace{Name: "undo", Undoes: true}, Does: history.Succeed}
	_, err := a.spawn(ctx, BranchKind, plan).Await(ctx)
	return err
}

func (a *treeAttempt) spawn(ctx context.Context, kind string, child history.TreePlan) *work.Future[string] {
	child.Root, child.Parent, child.Epoch = a.seen.Root, a.seen.Job, a.seen.Life
	if past := a.run.Process().PastLives; len(past) > 0 {
		child.Epoch = past[len(past)-1].Epoch
	}
	return work.Spawn[string](ctx, a.run, child.Name, kind, child, TreeOptions(child.TreePlace)...)
}

// dropLease is an interceptor that sometimes releases a job's lease behind the worker's back, just
// before the attempt's first children are sent. A pause would rarely fall between the worker's last look
// at its lease and the arrival of the batch.
func (w *worker) dropLease(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	a, ok := w.attemptOf(request).(*treeAttempt)
	stale := ok && spawns(request) && !a.spawned.Swap(true) && w.draw(staleSpawns) == 0 &&
		w.client.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: a.run.ID(), LeaseToken: a.run.Lease().Fence().LeaseToken}) == nil
	err := invoke(ctx, method, request, response, conn, options...)
	if stale {
		a.note(func() { a.seen.Stale, a.seen.StaleStored = true, err == nil })
	}
	return err
}

func spawns(request any) bool {
	batch, _ := request.(*pb.BatchRequest)
	return slices.ContainsFunc(batch.GetOperations(), func(op *pb.BatchOperation) bool { return op.GetRegisterProcess() != nil })
}
