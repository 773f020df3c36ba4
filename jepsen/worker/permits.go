package worker

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// MeteredKind is the kind of the jobs whose steps need permits.
	MeteredKind        = "metered"
	meteredConcurrency = 8
	// One call in lostCalls loses its lease, and one in lostOnceCalls if its step is at-most-once.
	lostCalls, lostOnceCalls = 25, 2
)

// MeteredOptions returns the options of the job of a plan.
func MeteredOptions(plan history.MeteredPlan) []work.Option {
	options := Policy(0)
	if plan.Budget > 0 {
		options = append(options, work.Budget(work.Units{history.Unit: plan.Budget}))
	}
	if plan.Wait {
		options = append(options, work.WaitForBudget())
	}
	if plan.Detached {
		options = append(options, work.Detached())
	}
	if plan.Lends {
		options = append(options, work.LimitKeys(history.SlotKey))
	}
	return options
}

// meteredAttempt is one attempt at a job whose steps need permits.
type meteredAttempt struct {
	*worker
	run  *work.Run
	plan history.MeteredPlan
	// dropped is set before the lease is released behind the worker's back.
	dropped atomic.Bool
}

func (w *worker) handleMetered(ctx context.Context, run *work.Run, plan history.MeteredPlan) (bool, error) {
	var attached []*work.Future[bool]
	for i, child := range plan.Children {
		spawned := work.Spawn[bool](ctx, run, fmt.Sprint("child", i), MeteredKind, child, MeteredOptions(child)...)
		if !child.Detached {
			attached = append(attached, spawned)
		}
	}
	a := &meteredAttempt{worker: w, run: run, plan: plan}
	if err := a.runSteps(ctx); err != nil {
		return false, err
	}
	_, err := work.All(ctx, attached...)
	return true, err
}

// runSteps runs the steps of the plan in parallel.
func (a *meteredAttempt) runSteps(ctx context.Context) error {
	var branches []*work.Future[bool]
	for i, s := range a.plan.Steps {
		branches = append(branches, work.Go(ctx, a.run, func(ctx context.Context) (bool, error) {
			return true, a.runStep(ctx, fmt.Sprint("step", i), s)
		}))
	}
	_, err := work.All(ctx, branches...)
	return err
}

// runStep returns only the errors that end the attempt, so that every job completes.
func (a *meteredAttempt) runStep(ctx context.Context, name string, s history.MeteredStep) error {
	options := []work.StepOption{work.StepEstimate(work.Units{history.Unit: s.Estimate})}
	if len(s.Keys) > 0 {
		options = append(options, work.StepLimitKeys(s.Keys...))
	}
	if s.Once {
		options = append(options, work.StepOnce())
	} else {
		options = append(options, work.StepAttempts(0), work.StepBackoff(10*time.Millisecond, 50*time.Millisecond))
	}
	_, err := work.Do(ctx, a.run, name, func(ctx context.Context) (bool, error) {
		return true, a.callProvider(ctx, name, s)
	}, options...)
	switch code := stepCode(err); code {
	case registry.FailureBudgetExhausted, registry.FailureOutcomeUnknown:
		a.send(Message{Denial: &history.Denial{Job: a.plan.Name, Step: name, Code: code, Budgets: a.plan.Budgets, Needed: s.Estimate, AtNs: a.nowNs()}})
		return nil
	case flaky: // the only run of an at-most-once step
		return nil
	}
	return err
}

// callProvider is the effect of a step. It ignores its context, as a request that is on its way does.
func (a *meteredAttempt) callProvider(ctx context.Context, path string, s history.MeteredStep) error {
	call := history.ProviderCall{
		Job: a.plan.Name, Step: path, Token: a.run.Lease().Fence().FencingToken, Keys: s.Keys, Budgets: a.plan.Budgets, Once: s.Once,
		Estimate: s.Estimate, Used: s.Estimate, BeganNs: a.nowNs(),
	}
	call.AskedNs = call.BeganNs
	if askedNs, asked := a.permitRequests.LoadAndDelete(permitRequest{call.Token, path}); asked {
		call.AskedNs = askedNs.(int64)
	}
	exact := a.draw(3) > 0
	if !exact {
		call.Used = uint64(a.draw(int(s.Estimate)))
	}
	a.noteCall(&call, false)
	time.Sleep(a.drawTime(20*time.Millisecond, 200*time.Millisecond))
	if a.Outages && (a.draw(lostCalls) == 0 || s.Once && a.draw(lostOnceCalls) == 0) {
		a.noteCall(&call, false)
		a.releaseLease(ctx)
	}
	a.noteCall(&call, true)
	// A step that reports nothing is charged its estimate, unless it pauses a key.
	fate := a.draw(16)
	if !exact || fate == 0 || a.draw(2) == 0 {
		if err := work.ReportUsage(ctx, work.Units{history.Unit: call.Used}); err != nil {
			return err
		}
	}
	switch {
	case fate == 0 && call.Has(history.RateKey):
		return work.PauseKey(history.RateKey, 200*time.Millisecond, work.Code(flaky, nil))
	case fate <= 1:
		return work.Code(flaky, nil)
	}
	return nil
}

// noteCall reports a call to the harness. The clock is read first: the lease was held then, too.
func (a *meteredAttempt) noteCall(call *history.ProviderCall, ended bool) {
	now := a.nowNs()
	if a.run.Lease().Err() == nil && !a.dropped.Load() {
		call.HeldNs, call.Ended = now, ended
	}
	a.send(Message{Call: call})
}

// releaseLease ends the lease in the middle of a call. Kills and pauses alone rarely hit a particular step.
func (a *meteredAttempt) releaseLease(ctx context.Context) {
	a.dropped.Store(true)
	// After an error the step simply keeps its lease.
	_ = a.client.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: a.run.ID(), LeaseToken: a.run.Lease().Fence().LeaseToken})
}

// permitRequest identifies the requests of one step under one lease.
type permitRequest struct {
	token uint64
	path  string
}

// notePermitRequests is an interceptor that notes since when each step may have had its permit: from
// the first request that was not certainly left waiting.
func (w *worker) notePermitRequests(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	acquire, ok := request.(*pb.AcquirePermitsRequest)
	if !ok {
		return invoke(ctx, method, request, response, conn, options...)
	}
	nowNs := w.nowNs()
	for _, r := range acquire.Requests {
		w.permitRequests.LoadOrStore(permitRequest{acquire.Fence.FencingToken, r.Path}, nowNs)
	}
	if err := invoke(ctx, method, request, response, conn, options...); err != nil {
		return err
	}
	for i, status := range response.(*pb.AcquirePermitsResponse).Statuses {
		if !status.Granted {
			w.permitRequests.CompareAndDelete(permitRequest{acquire.Fence.FencingToken, acquire.Requests[i].Path}, nowNs)
		}
	}
	return nil
}
