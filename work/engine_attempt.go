package work

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// plainWorker is what the engine keeps between the attempts of a worker.
type plainWorker struct {
	delays     replayDelays
	removed    *removedCalls
	goroutines goroutineCensus
	// suspended has the provisional suspensions that are not confirmed yet, by the job's ID.
	suspended sync.Map
	// runningOn has the handlers of suspended jobs that have not returned, by the job's ID.
	runningOn sync.Map
}

// plainRun is the [engine] of an attempt at a plain job.
type plainRun struct {
	*attempt

	// The journal's lock guards this group. pass is the current run of the handler.
	pass *pass
	// trace is nil until the first read has succeeded.
	trace *journal.Trace
	// Each of these admits one writer at a time: of a failure, of pending children, and of many events.
	failing, spawning, tracing chan struct{}
	// backoffs is nil until the first one.
	backoffs *jobs.Backoffs
	permits  permitWaits
	// timeoutRestarts counts the passes that a timeout has ended. expedited has the outcomes that a lenient job
	// therefore withholds no longer than they took.
	timeoutRestarts int
	expedited       map[journal.Path]bool

	// The attempt's lock guards this group. stop cancels the handler's context.
	stop context.CancelCauseFunc
	// withholdsCancel keeps a cancel request from the handler's context during the prelude of a replay.
	withholdsCancel  bool
	withholdingTimer *time.Timer
	provisional      *provisional
}

// runHandler runs the handler until it needs no further pass.
func (r *plainRun) runHandler(output *registry.ProcessAwaitOutput, err *error) {
	for next := new(pass); next != nil; {
		func(p *pass) {
			ctx := p.begin(r)
			*err = errGoexit // stays only if the handler does not return
			defer func() {
				if panicked := recover(); panicked != nil {
					*err = panicError(panicked)
				}
				next, *err = p.finish(ctx, *err)
			}()
			markHandler(func() { *output, *err = r.callHandler(ctx, p) })
		}(next)
	}
}

// callHandler calls the handler through the middleware. It encodes the value too, since its
// MarshalJSON may panic.
func (r *plainRun) callHandler(ctx context.Context, p *pass) (registry.ProcessAwaitOutput, error) {
	var value any
	call := func(ctx context.Context) (err error) {
		ctx = p.enterHandler(ctx)
		value, err = r.worker.handlers[r.Kind()](ctx, r.public)
		return err
	}
	if err := r.worker.throughMiddleware(ctx, r.public, call); err != nil {
		probeError(err)
		return registry.ProcessAwaitOutput{}, err
	}
	return success(value), nil
}

// followSuspension is called when the attempt is over.
func (r *plainRun) followSuspension(ctx context.Context, outcome Outcome) {
	r.mu.Lock()
	suspension := r.provisional
	r.mu.Unlock()
	switch {
	case suspension == nil:
	case outcome == OutcomeWaiting:
		suspension.begin(ctx)
	default:
		suspension.end()
	}
}

func (r *plainRun) handlerResult(output *registry.ProcessAwaitOutput, err error) result {
	if err != nil || r.parked() {
		return r.resultOf(err)
	}
	left, err := r.recordUndelivered()
	if err != nil {
		return r.resultOf(err)
	}
	return r.successResult(output, left)
}

func (r *plainRun) activity() activity {
	root := &r.pass.root
	return activity{inCall: root.calls > 0, needsSlot: root.calls == 0, holdsWork: len(root.interrupted) > 0, pendingBytes: r.pass.pendingBytes}
}

func (r *plainRun) declaresVersion() bool { return r.worker.versions[r.Kind()] > 0 }

func (r *plainRun) defersProgress(registry.JSON) bool { return false }

func (r *plainRun) requirePlainJob(context.Context) error { return nil }

func (r *plainRun) enterWorkflow(ctx context.Context) (*workflow.Workflow, error) {
	c := r.enter(ctx, namedCall)
	defer c.leave()
	return nil, c.end(Fail(FailureInvalidStep, fmt.Errorf("the call at %s needs a workflow: register the handler with work.HandleWorkflow", workflow.CallerLine())))
}
