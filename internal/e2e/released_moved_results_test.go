//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestReleasedProgram_ClientReadsMovedResults: the CLI of a release reads a moved step result in full. A worker
// that accepts large values replays it. An older one passes over the job, and its own results stay inline.
func TestReleasedProgram_ClientReadsMovedResults(t *testing.T) {
	for _, r := range []release.Release{release.V0_2, release.V0_3} {
		t.Run(r.Name(), func(t *testing.T) {
			source, cli := buildRelease(t, r)
			released := buildWorker(t, source, "backlog/main.go")
			paralleltest.Await(t)
			c, addr := startMovingNode(t)
			result := strings.Repeat("m", 20_000)
			id := jobWithMovedResult(t, c, result)
			output, err := exec.CommandContext(t.Context(), cli, "event", "list", id, "--output", "json", "--addrs", addr).CombinedOutput()
			if err != nil || !strings.Contains(string(output), result) {
				t.Errorf("event list: %v: %.500s", err, output)
			}

			if _, err := work.Submit(t.Context(), c, "report", "", work.ID("own")); err != nil {
				t.Fatal(err)
			}
			stop, awaited := startWorker(t, released, "worker", addr), []string{"own"}
			if r == release.V0_3 {
				awaited = append(awaited, id)
			}
			for _, id := range awaited {
				if _, err := work.Await[string](t.Context(), c, id); err != nil {
					t.Fatal(err)
				}
			}
			ran := strings.Fields(stop())
			if slices.Contains(ran, id+"/fetch") || slices.Contains(ran, id+"/send") != (r == release.V0_3) {
				t.Errorf("the worker ran %q", ran)
			}
			if r == release.V0_2 && readFirstStep(t, c, "own") == nil {
				t.Error("the worker could not claim its own job again")
			}
		})
	}
}

func startMovingNode(t *testing.T) (c *client.Client, addr string) {
	one, err := localcluster.NewCluster(localcluster.Options{
		Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: slices.Concat(nodetest.FastFlags, []string{"--step-value-threshold", "4KiB"}),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { one.Close() })
	if err := errors.Join(one.Start(), one.AwaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	if c, err = client.Dial(one.Addrs()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, one.Addrs()[0]
}

// readFirstStep fails unless the result of a job's first step is in the value store.
func readFirstStep(t *testing.T, c *client.Client, id string) error {
	_, err := c.ReadValue(t.Context(), registry.ValueLocation{ProcessID: id, Entry: "1"})
	return err
}

// jobWithMovedResult returns a job that has recorded only its step "fetch". It takes another job while
// results stay inline, as they do before the cluster has its format, or on a busy machine.
func jobWithMovedResult(t *testing.T, c *client.Client, result string) (id string) {
	recorded := make(chan string, 1)
	w := work.NewWorker(c, work.WithLogger(nodetest.Logger(t)))
	work.Handle(w, "report", func(ctx context.Context, run *work.Run, _ string) (string, error) {
		if _, err := work.Do(ctx, run, "fetch", func(context.Context) (string, error) { return result, nil }); err != nil {
			return "", err
		}
		recorded <- run.ID()
		return "", work.Snooze(time.Hour)
	})
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- w.Run(ctx) }()
	nodetest.Eventually(t, "a moved result", func() error {
		if _, err := work.Submit(t.Context(), c, "report", ""); err != nil {
			return err
		}
		id = <-recorded
		return readFirstStep(t, c, id)
	})
	stop()
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if _, err := c.UpdateProcess(t.Context(), id, registry.ProcessUpdate{NotBefore: new(registry.Moment)}); err != nil {
		t.Fatal(err)
	}
	return id
}
