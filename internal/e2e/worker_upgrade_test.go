//go:build unix && slow

package e2e_test

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/work"
)

// outdatedJobs returns the IDs that today's `job outdated` lists, and checks its exit code.
func (n oneNode) outdatedJobs(t *testing.T, flags ...string) (ids []string) {
	t.Helper()
	output, err := n.run(t, binary, append([]string{"job", "outdated", "--output", "json"}, flags...)...)
	var listed []struct{ ID string }
	if decodeErr := json.Unmarshal([]byte(output), &listed); decodeErr != nil {
		t.Fatal(decodeErr, err)
	}
	exit, failed := errors.AsType[*exec.ExitError](err)
	if failed != (len(listed) > 0) || failed && exit.ExitCode() != 8 {
		t.Errorf("with %d jobs, the command ends with %v", len(listed), err)
	}
	for _, job := range listed {
		ids = append(ids, job.ID)
	}
	return ids
}

// TestPreviousRelease_OutdatedJobsAreListed reads the journals that the release's workers have written,
// before and after the upgrade of the node.
func TestPreviousRelease_OutdatedJobsAreListed(t *testing.T) {
	t.Parallel()
	r := release.V0_7
	_, released := buildRelease(t, r)
	files, err := zip.OpenReader(filepath.Join("../../sdk/scenarios/testdata/released", r.Name()+".plain.zip"))
	noError(t, err)
	defer files.Close()
	dir := t.TempDir()
	noError(t, os.CopyFS(dir, files))
	paralleltest.Await(t)
	one, err := localcluster.NewCluster(localcluster.Options{Dir: dir, Nodes: 1, Args: []string{"--value-store", filepath.Join(dir, "values")}})
	noError(t, err)
	t.Cleanup(func() { one.Close() })

	var want []string
	for _, shape := range []string{"map", "nested", "open-map", "open-nested", "overlap", "timeout"} {
		want = append(want, "go-"+shape+"-v0-suspended", "go-"+shape+"-v1-suspended")
	}
	n := oneNode{addr: one.Addrs()[0]}
	for _, program := range []string{released, binary} {
		startNodes(t, program, one.Node(0))
		if got := n.outdatedJobs(t, "--id-prefix", "go-"); !slices.Equal(got, want) {
			t.Errorf("the outdated jobs are %q, want %q", got, want)
		}
		if got := n.outdatedJobs(t, "--kind", "go-overlap-v1", "--status", "any"); !slices.Equal(got, []string{"go-overlap-v1-failed", "go-overlap-v1-suspended"}) {
			t.Errorf("with the failed jobs, the list is %q", got)
		}
		if got := n.outdatedJobs(t, "--kind", "go-sequence-v0", "--status", "any"); got != nil {
			t.Errorf("sequential jobs are listed: %q", got)
		}
		noError(t, one.Node(0).Stop())
	}
}

// checkWorkersWait runs today's workers against a node of the previous release.
func checkWorkersWait(t *testing.T, n oneNode) {
	_, err := work.Submit(t.Context(), n.Client, "plain", nil, work.ID("plain"), work.Once())
	noError(t, err)
	submitJob(t, n.Client, "workflow", "workflow")
	handler := func(context.Context, *work.Run, any) (string, error) { return "done", nil }
	runWorker(t, n.Client, func(w *work.Worker) {
		work.Handle(w, "plain", handler)
		work.HandleWorkflow(w, "workflow", handler)
	})
	awaitResult[string](t, n.Client, "workflow")
	nodetest.Eventually(t, "the worker is listed with its reason", func() error {
		if output := n.must(t, binary, "worker", "list"); !strings.Contains(output, "no plain jobs until the nodes are upgraded") {
			return errors.New(output)
		}
		return nil
	})
	if record, err := n.GetProcess(t.Context(), "plain"); err != nil || record.Runs.Attempts > 0 {
		t.Errorf("the plain job was claimed: %+v, %v", record.Runs, err)
	}

	// A command makes no calls, so its worker need not wait.
	startWorker(t, binary, "worker", "run", "plain", "--addrs", n.addr, "--", "echo", "shell")
	if got := awaitResult[string](t, n.Client, "plain"); got != "shell" {
		t.Errorf("the result is %q", got)
	}
}

// TestPreviousRelease_EmbeddedCopiesRoll follows "Upgrade embedded copies" in the manual.
func TestPreviousRelease_EmbeddedCopiesRoll(t *testing.T) {
	t.Parallel()
	source, _ := buildRelease(t, release.V0_7)
	programs := map[string]string{"old": buildWorker(t, source, "copies"), "new": buildWorker(t, ".", "copies")}
	paralleltest.Await(t)
	addrs, dir := nodetest.FreeAddrs(t, 3), t.TempDir()
	peers := fmt.Sprintf("n0=%s,n1=%s,n2=%s", addrs[0], addrs[1], addrs[2])
	start := func(build string, i int) (stop func() string) {
		id := fmt.Sprint("n", i)
		return startWorker(t, programs[build], build, id, peers, filepath.Join(dir, id))
	}
	stops := []func() string{start("old", 0), start("old", 1), start("old", 2)}
	c, err := client.Dial(addrs, client.WithRetryTimeout(nodetest.Patience))
	noError(t, err)
	defer c.Close()
	cluster := oneNode{c, strings.Join(addrs, ",")}
	finishOrder := func(id, want string) {
		t.Helper()
		noError(t, work.Signal(t.Context(), c, id, "go", true))
		if got := awaitResult[string](t, c, id); got != want {
			t.Errorf("the steps of %s ran on %q, want %q", id, got, want)
		}
	}

	for _, shape := range []string{"nested", "sequential"} {
		_, err := work.Submit(t.Context(), c, "order", shape, work.ID(shape))
		noError(t, err)
		awaitSuspension(t, c, shape)
	}
	if got := cluster.outdatedJobs(t); !slices.Equal(got, []string{"nested"}) {
		t.Errorf("the outdated jobs are %q", got)
	}
	finishOrder("nested", "old, old")
	if got := cluster.outdatedJobs(t); got != nil {
		t.Errorf("after the drain, the outdated jobs are %q", got)
	}

	for i, want := range []string{"old", "old", "new"} {
		stops[i]()
		start("new", i)
		nodetest.Eventually(t, "the new copy has joined", func() error {
			status, err := c.ClusterStatus(t.Context())
			if err == nil && status.Members[i].ReadsFormat != fsm.NewestFormat {
				return fmt.Errorf("%+v", status.Members[i])
			}
			return err
		})
		id := fmt.Sprint("mail-", i)
		_, err := work.Submit(t.Context(), c, "mail", nil, work.ID(id), work.Once())
		noError(t, err)
		if got := awaitResult[string](t, c, id); got != want {
			t.Errorf("with %d new copies, a job ran on the %s build", i+1, got)
		}
	}
	finishOrder("sequential", "old, new")
}
