package workflows

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/workflowtest"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

var (
	retriedForEver    = []string{work.FailureReplayDiverged, work.FailureNotDeterministic}
	unexpectedEndings = []string{work.FailureInvalidStep, work.FailureOutput, work.FailureInterrupted}
)

// Request asks for one generation of a job.
type Request struct {
	Job       string
	Seed      uint64
	Continues int
}

func (p *Process) serve(ctx context.Context, in *json.Decoder) {
	for {
		var r Request
		if in.Decode(&r) != nil {
			return
		}
		go func() {
			state, err := p.RunGeneration(ctx, r)
			report := history.Report{Type: history.ReportResult, Job: r.Job, Value: history.Digest(state)}
			if err != nil {
				report.Error = err.Error()
			}
			p.Report(report)
		}()
	}
}

// RunGeneration returns the job's final state, or "" if a continue needs an operator to accept a risk.
func (p *Process) RunGeneration(ctx context.Context, r Request) (state string, err error) {
	if r.Continues == 0 {
		_, err = work.Submit(ctx, p.Cluster, Kind, r.Seed, append(workflowtest.Retries(), work.ID(r.Job))...)
	} else {
		err = p.continueJob(ctx, r.Job, registry.Continuation{})
	}
	// After a cut, results may arrive in another order, which changes arguments that are shared.
	if workflowtest.NeedsConsent(err) && !programOf(r.Seed).Shares {
		err = p.continueJob(ctx, r.Job, registry.Continuation{From: journal.FromEnd})
	}
	switch {
	case workflowtest.NeedsConsent(err):
		return "", nil
	case err != nil:
		return "", err
	}
	return p.accompany(ctx, r.Job)
}

// continueJob waits while the job's children are still stopping, as the SDKs do by themselves.
func (p *Process) continueJob(ctx context.Context, id string, how registry.Continuation) error {
	deadline := time.Now().Add(10 * time.Minute) // the call timeout of the other languages' clients
	for {
		_, err := p.Cluster.ContinueProcess(ctx, id, how)
		if !errors.Is(err, registry.ErrBusy) || time.Now().After(deadline) || !retry.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// accompany sends signals, answers and perhaps a cancellation to a job, and returns its final state.
func (p *Process) accompany(ctx context.Context, id string) (string, error) {
	cancels := chance(0.25)
	for retry.Sleep(ctx, rand.N(500*time.Millisecond)) {
		job, err := work.Status(ctx, p.Cluster, id)
		switch {
		case err != nil:
			return "", err
		case slices.Contains(unexpectedEndings, job.Code):
			return "", fmt.Errorf("no program should end with %s", job.Code)
		case job.State.Terminal() || slices.Contains(retriedForEver, job.Code):
			return job.State.String(), nil
		case cancels && job.Runs.Attempts > 0 && chance(0.5):
			err = work.Cancel(ctx, p.Cluster, id, "stop")
		default:
			err = p.sendInput(ctx, id)
		}
		// The job or the question may just have ended, and a simulation may fill the state.
		if err != nil && !errors.Is(err, registry.ErrTerminal) && !errors.Is(err, work.ErrQuestionClosed) && !retry.StateFull(err) {
			return "", err
		}
	}
	return "", ctx.Err()
}

func (p *Process) sendInput(ctx context.Context, id string) error {
	for question, err := range work.Questions(ctx, p.Cluster, registry.QuestionFilter{ProcessID: id}) {
		if err != nil {
			return err
		}
		if chance(0.7) {
			return work.Answer(ctx, p.Cluster, id, question.Number, newValue())
		}
	}
	if chance(0.5) {
		return nil
	}
	return work.Signal(ctx, p.Cluster, id, workflowtest.SignalName, newValue())
}

// ReadGeneration reads a job whose generation has finished, before a continue changes its journal.
func ReadGeneration(ctx context.Context, c *client.Client, id string) (generation history.WorkflowGeneration, _ error) {
	record, err := c.GetProcess(ctx, id)
	if err != nil {
		return generation, err
	}
	events, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return c.EventsAfter(ctx, id, 0, page)
	})
	if err != nil {
		return generation, err
	}
	fence, err := c.CheckFence(ctx, id, 1)
	return history.WorkflowGeneration{Job: history.Job{ID: id, Record: &record, Events: events}, LastToken: fence.FencingToken}, err
}
