//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func echo(_ context.Context, _ *work.Run, in string) (string, error) { return in, nil }

func TestReleasedProgram_WorkerGetsNoVersionedJobs(t *testing.T) {
	source, _ := buildRelease(t, release.V0_3)
	released := buildWorker(t, source, "backlog/main.go")
	paralleltest.Await(t)
	ctx := t.Context()
	c, addr := startSingleNode(t, binary)

	submitJob(t, c, "report", "strict")
	claims, err := c.ClaimNext(ctx, registry.ClaimNextRequest{
		Owner: client.LocalOwner("new"), TTLMs: 60_000, Limit: 1, Kinds: []string{"report"}, Start: true,
		HandlerVersions: []registry.HandlerVersion{{Kind: "report", Version: 1}},
	})
	noError(t, err)
	noError(t, c.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: "strict", LeaseToken: claims[0].Lease.LeaseToken}))
	runWorker(t, c, func(w *work.Worker) {
		work.HandleWith(w, "order", func(ctx context.Context, run *work.Run, _ string) (string, error) {
			return work.Spawn[string](ctx, run, "report", "report", "").Await(ctx)
		}, work.HandlerVersion(1))
	})
	submitJob(t, c, "order", "order")
	awaitSuspended(t, c, "order")

	// The plain job is behind the other two.
	submitJob(t, c, "report", "plain")
	stop := startWorker(t, released, "released", addr)
	awaitJob(t, c, "plain")
	if ran := stop(); ran != "plain/fetch\nplain/send\n" {
		t.Errorf("the released worker ran:\n%s", ran)
	}
	runWorker(t, c, func(w *work.Worker) { work.HandleWith(w, "report", echo, work.HandlerVersion(1)) })
	awaitJob(t, c, "strict")
	awaitJob(t, c, "order")
}

// logLines passes on the lines of a log while its reader keeps up.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

func TestReleasedProgram_HandlerVersionsWaitForTheUpgrade(t *testing.T) {
	_, released := buildRelease(t, release.V0_3)
	paralleltest.Await(t)
	c, _ := startSingleNode(t, released)
	submitJob(t, c, "report", "plain")
	if _, err := c.ListProcesses(t.Context(), registry.ProcessListFilter{HandlerVersion: new(uint32(0))}, registry.PageRequest{}); registry.CodeOf(err) != registry.CodeUnsupported {
		t.Errorf("a filter by handler version: %v", err)
	}

	log := make(logLines, 100)
	runWorker(t, c, func(w *work.Worker) { work.HandleWith(w, "report", echo, work.HandlerVersion(1)) }, work.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	for range 2 {
		nodetest.Eventually(t, "the worker with a version keeps saying what it needs", func() error {
			select {
			case line := <-log:
				if strings.Contains(line, "needs storage format 4: upgrade all nodes") {
					return nil
				}
				return fmt.Errorf("it has logged %s", line)
			default:
				return errors.New("it has logged nothing")
			}
		})
	}
	runWorker(t, c, func(w *work.Worker) { work.Handle(w, "report", echo) })
	awaitJob(t, c, "plain")
}
