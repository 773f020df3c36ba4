package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/workflowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	orderKind, refundKind = "order", "refund"
	// An order makes this many purchases, but its budget begins with one.
	purchases = 3
	unit      = "purchases"
)

// orders runs a workflow with what the generated ones lack: an approval that two callers answer, a budget,
// and a failure handler. The client raises the budget whenever it is exhausted, and repairs the job.
type orders struct {
	*workflowLoad
	mu  sync.Mutex
	all map[string]*order
}

// order is what has happened outside of the cluster.
type order struct {
	// budget includes a raise from the moment that the client sends it.
	budget, bought uint64
	approvers      []string
	failures       int
	// refunds has the failure jobs that have reached their end.
	refunds map[string]bool
}

func newOrders(w *workflowLoad) *orders {
	return &orders{workflowLoad: w, all: make(map[string]*order)}
}

func (o *orders) with(id string, f func(*order)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.all[id] == nil {
		o.all[id] = &order{budget: 1, refunds: make(map[string]bool)}
	}
	f(o.all[id])
}

func (o *orders) handleOn(worker *work.Worker) {
	work.HandleWorkflow(worker, orderKind, o.handle)
	work.HandleFailure(worker, refundKind, o.refund)
}

// handle returns the answer to the approval.
func (o *orders) handle(ctx context.Context, run *work.Run, id string) (string, error) {
	approver, err := work.QuestionWith[string](ctx, run, "approve", time.Hour, work.Prompt{Payload: id, Validate: true}).Await(ctx)
	for i := 0; i < purchases && err == nil; i++ {
		_, err = work.Do(ctx, run, fmt.Sprint("buy ", i), func(ctx context.Context) (bool, error) {
			o.buy(id)
			return retry.Sleep(ctx, rand.N(time.Second)), nil
		}, work.StepEstimate(work.Units{unit: 1}))
	}
	return approver, err
}

func (o *orders) buy(id string) {
	o.with(id, func(seen *order) {
		seen.bought++
		if seen.bought > seen.budget {
			o.violated("%s exceeds its budget: %+v", id, *seen)
		}
	})
}

func (o *orders) refund(ctx context.Context, run *work.Run, failed work.FailedJob[string]) error {
	if input, err := failed.Input(); input != failed.ID || failed.Code != registry.FailureBudgetExhausted {
		o.violated("the failure job of %s has the input %q (%v) and the code %q", failed.ID, input, err, failed.Code)
	}
	if !retry.Sleep(ctx, rand.N(2*time.Second)) {
		return ctx.Err()
	}
	o.with(failed.ID, func(seen *order) { seen.refunds[run.ID()] = true })
	return nil
}

// place submits an order, and does what it needs until it completes.
func (o *orders) place(id string, seed uint64) {
	options := append(workflowtest.Retries(), work.ID(id), work.Budget(work.Units{unit: 1}), work.OnFailure(refundKind))
	if seed%2 == 0 {
		options = append(options, work.WaitForBudget())
	}
	o.insist("submit "+id, func() error {
		_, err := work.Submit(o.ctx, o.patient, orderKind, id, options...)
		return err
	})
	o.approve(id)
	for retry.Sleep(o.ctx, rand.N(2*time.Second)) {
		var job work.Job
		o.insist("read "+id, func() (err error) {
			job, err = work.Status(o.ctx, o.patient, id)
			return err
		})
		switch {
		case job.State == registry.StateCompleted:
			o.checkResult(job)
			return
		case job.State.Terminal():
			o.raise(id)
			o.repair(id)
		case len(job.Budgets) > 0 && job.Budgets[0].Exhausted:
			o.raise(id)
			o.count("budget-raised")
		}
	}
}

// approve waits for the question, and answers it twice at once.
func (o *orders) approve(id string) {
	var number uint64
	for number == 0 && retry.Sleep(o.ctx, rand.N(time.Second)) {
		o.insist("list the questions of "+id, func() error {
			for question, err := range work.Questions(o.ctx, o.patient, registry.QuestionFilter{ProcessID: id}) {
				number = question.Number
				return err
			}
			return nil
		})
	}
	var answering sync.WaitGroup
	for _, approver := range []string{"finance", "legal"} {
		answering.Go(func() {
			o.insist("answer "+id, func() error { return o.answer(id, number, approver) })
		})
	}
	answering.Wait()
	o.count("approval-race")
}

func (o *orders) answer(id string, number uint64, approver string) error {
	err := work.Answer(o.ctx, o.patient, id, number, approver)
	if errors.Is(err, work.ErrQuestionClosed) || errors.Is(err, registry.ErrTerminal) {
		return nil
	}
	if err == nil {
		o.with(id, func(seen *order) { seen.approvers = append(seen.approvers, approver) })
	}
	return err
}

func (o *orders) raise(id string) {
	o.with(id, func(seen *order) { seen.budget++ })
	o.insist("raise the budget of "+id, func() error { return work.RaiseBudget(o.ctx, o.patient, id, work.Units{unit: 1}) })
}

// repair continues a failed order, which must not succeed before the failure job has finished.
func (o *orders) repair(id string) {
	o.insist("continue "+id, func() error {
		for {
			_, err := o.patient.ContinueProcess(o.ctx, id, registry.Continuation{})
			if rejection, ok := errors.AsType[*registry.Error](err); ok && rejection.Fields.Field == "failure_handler" {
				o.count("handler-rejects")
			} else if !errors.Is(err, registry.ErrBusy) {
				return err
			}
			retry.Sleep(o.ctx, time.Second)
		}
	})
	o.count("budget-exhausted")
	o.with(id, func(seen *order) {
		seen.failures++
		if len(seen.refunds) < seen.failures {
			o.violated("%s was continued before its failure job finished: %+v", id, *seen)
		}
	})
}

func (o *orders) checkResult(job work.Job) {
	var approver string
	o.insist("await "+job.ID, func() (err error) {
		approver, err = work.Await[string](o.ctx, o.patient, job.ID)
		return err
	})
	charged := uint64(job.Usage[unit])
	o.with(job.ID, func(seen *order) {
		switch {
		case len(seen.approvers) != 1 || seen.approvers[0] != approver:
			o.violated("%s got the answer %q, but the cluster accepted %q", job.ID, approver, seen.approvers)
		case charged < seen.bought || charged > seen.budget:
			o.violated("%s was charged %d: %+v", job.ID, charged, *seen)
		case len(seen.refunds) != seen.failures:
			o.violated("%s does not have one failure job for each failure: %+v", job.ID, *seen)
		}
	})
}
