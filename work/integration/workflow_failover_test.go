package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/embedded/embeddedtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

type textHandler = func(context.Context, *work.Run, string) (string, error)

func workflowWorker(t *testing.T, c work.Registry, kind string, fn textHandler, opts ...work.WorkerOption) *work.Worker {
	w := work.NewWorker(c, append([]work.WorkerOption{work.WithDrainTimeout(0), work.WithLogger(nodetest.Logger(t))}, opts...)...)
	work.HandleWorkflow(w, kind, fn)
	return w
}

// keepRunning runs a worker until stop is called, or the test ends.
func keepRunning(t *testing.T, w *work.Worker) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		check(t, next(t, ended, "the end of a worker"))
	})
	t.Cleanup(stop)
	return stop
}

func echoStep(ctx context.Context, run *work.Run, name, text string) (string, error) {
	return work.Do(ctx, run, name, func(context.Context) (string, error) { return text, nil })
}

// expectText waits for a job to complete without a failed attempt.
func expectText(t *testing.T, c *client.Client, id, want string) {
	t.Helper()
	job := awaitState(t, c, id, registry.StateCompleted)
	if got, err := work.Await[string](t.Context(), c, id); got != want || job.Runs.Failures > 0 {
		t.Errorf("%s: got %.50q, %v after %+v, want %.50q", id, got, err, job.Runs.LastFailure, want)
	}
}

func awaitSignalWait(t *testing.T, c *client.Client, id string) {
	nodetest.Eventually(t, id+" waits for a signal", func() error {
		job, err := c.GetProcess(registry.WithLargeValues(t.Context()), id)
		if job.Runs.Parked == nil || !strings.Contains(fmt.Sprint(*job.Runs.Parked), "proceed") {
			return fmt.Errorf("%+v, %v", job.Runs, err)
		}
		return nil
	})
}

// relay passes its input through a step and a child, and then waits.
func relay(step string) textHandler {
	return func(ctx context.Context, run *work.Run, in string) (string, error) {
		text, err := echoStep(ctx, run, step, in+"!")
		if err != nil || run.Process().Parent != nil {
			return text, err
		}
		text, childErr := work.Spawn[string](ctx, run, "child", "relay", text).Await(ctx)
		_, err = work.OnSignal[bool](ctx, run, "proceed").Await(ctx)
		return text, errors.Join(childErr, err)
	}
}

func TestWorkflow_EmbeddedFailover(t *testing.T) {
	t.Parallel()
	cluster := embeddedtest.Start(t)
	c := cluster.Client()
	submit(t, c, "relay", "hello")
	keepRunning(t, workflowWorker(t, c, "relay", relay("copy")))
	awaitSignalWait(t, c, "relay")
	cluster.StopLeader()
	check(t, work.Signal(t.Context(), c, "relay", "proceed", true))
	expectText(t, c, "relay", "hello!!")
}
