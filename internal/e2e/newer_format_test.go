//go:build unix && slow

package e2e_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// oneNode is a cluster of one node in the newest format of its binary. It has the job "order",
// which was restarted where the format allows that, and has a failing step and a warning.
type oneNode struct {
	*client.Client
	addr string
}

func startOneNode(t *testing.T, binary string, format uint32) oneNode {
	t.Helper()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
	must(nil, err)
	t.Cleanup(func() { cluster.Close() })
	must(nil, errors.Join(cluster.Start(), cluster.AwaitReady(ctx)))
	c, err := client.Dial(cluster.Addrs())
	must(nil, err)
	t.Cleanup(func() { c.Close() })
	nodetest.Eventually(t, "the format is raised", func() error {
		status, err := c.ClusterStatus(ctx)
		if err == nil && status.Members[0].Format != format {
			err = fmt.Errorf("it is %d", status.Members[0].Format)
		}
		return err
	})
	must(work.Submit(ctx, c, "order", 1, work.ID("order")))
	if format >= 2 {
		must(c.AppendEvent(ctx, "order", registry.CancelRequest("order", nil), nil))
		must(c.ContinueProcess(ctx, "order", registry.Continuation{Restart: true}))
	}
	for _, entry := range []journal.Entry{
		{Kind: journal.KindResult, Path: "reserve", Value: registry.JSON(`["<b>",18446744073709551615]`)},
		{Kind: journal.KindRetry, Path: "charge", N: 1, Attempts: 1, Error: &journal.Error{Code: "down", Message: "no route"}},
		{Kind: journal.KindWarning, Error: &journal.Error{Message: "unused steps"}},
	} {
		request, err := entry.Request()
		must(nil, err)
		must(c.AppendEvent(ctx, "order", request, nil))
	}
	return oneNode{c, cluster.Addrs()[0]}
}

// run runs a command against the node, and returns its stdout. An error includes stderr.
func (n oneNode) run(t *testing.T, binary string, args ...string) (string, error) {
	var stderr bytes.Buffer
	command := exec.CommandContext(t.Context(), binary, args...)
	command.Env, command.Stderr = append(os.Environ(), "HOLDFAST_ADDRS="+n.addr), &stderr
	output, err := command.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return string(output), err
}

func (n oneNode) must(t *testing.T, binary string, args ...string) string {
	t.Helper()
	output, err := n.run(t, binary, args...)
	if err != nil {
		t.Fatal(err)
	}
	return output
}

// TestReleasedProgram_CLIsAndNodesWorkTogether runs each released CLI against today's node, and
// today's CLI against each released node.
func TestReleasedProgram_CLIsAndNodesWorkTogether(t *testing.T) {
	for _, r := range release.All() {
		t.Run(r.Name(), func(t *testing.T) {
			_, released := buildRelease(t, r)
			paralleltest.Await(t)
			t.Run("released CLI", func(t *testing.T) { testReleasedCLI(t, released, r) })
			t.Run("released node", func(t *testing.T) { testReleasedNode(t, released, r) })
		})
	}
}

func testReleasedCLI(t *testing.T, released string, r release.Release) {
	n := startOneNode(t, binary, fsm.NewestFormat)
	record, err := n.GetProcess(t.Context(), "order")
	if err != nil || record.Runs.FailingSteps == nil || record.Runs.Warnings == nil || record.PastLives[0].Epoch == 0 {
		t.Fatalf("the record lacks fields of format 3: %+v, %v", record, err)
	}
	for _, command := range []string{"process get order", "process get order --output json", "process list --stuck", "event list order", "queue"} {
		if output := n.must(t, released, strings.Fields(command)...); !strings.Contains(output, "order") && !strings.Contains(output, "charge") {
			t.Errorf("%s prints %s", command, output)
		}
	}

	// A released prune loses nothing for the archive, and the backup has frames that only the backlog has.
	noError(t, n.RegisterArchive(t.Context(), "a", ""))
	n.must(t, binary, "job", "submit", "mail", "1", "--id", "mail")
	n.must(t, binary, "job", "cancel", "mail")
	nodetest.Eventually(t, "the job is pruned", func() error {
		n.must(t, released, "process", "prune", "--older-than", "1ms", "--yes")
		if _, err := n.GetProcess(t.Context(), "mail"); !errors.Is(err, registry.ErrNotFound) {
			return fmt.Errorf("reading it: %v", err)
		}
		return nil
	})
	if page, err := n.ReadBacklog(t.Context(), registry.ArchiveCursor{}, 0); err != nil || len(page.Finishes) != 2 {
		t.Errorf("the backlog has %d finishes, want the pruned job and the order's first generation: %v", len(page.Finishes), err)
	}

	dir := t.TempDir()
	wrapped, plain := filepath.Join(dir, "wrapped.hfs"), filepath.Join(dir, "plain.hfs")
	n.must(t, released, "backup", "save", wrapped)
	n.must(t, binary, "backup", "save", plain)
	type report struct{ Processes, Events, Format uint64 }
	inspect := func(binary, file string) (got report) {
		if err := json.Unmarshal([]byte(n.must(t, binary, "backup", "inspect", file, "--output", "json")), &got); err != nil {
			t.Fatal(err)
		}
		return got
	}
	if want, old, today := inspect(binary, plain), inspect(released, wrapped), inspect(binary, wrapped); old != want || today != want || want.Events == 0 {
		t.Errorf("the backup has %+v, the released CLI reports %+v, and today's %+v", want, old, today)
	}
	recoverFrom := func(binary string) error {
		_, err := n.run(t, binary, "recover", "--data-dir", filepath.Join(t.TempDir(), "n1"), "--peers", "n1="+n.addr, "--from-backup", wrapped, "--yes")
		return err
	}
	if err := recoverFrom(binary); err != nil {
		t.Error(err)
	}
	if r.Format == fsm.NewestFormat {
		return
	}
	if err := recoverFrom(released); err == nil || !strings.Contains(err.Error(), fmt.Sprint("it has format ", fsm.NewestFormat)) {
		t.Errorf("the released CLI restores a newer format: %v", err)
	}
	if _, err := n.run(t, released, "backup", "inspect", plain); err == nil {
		t.Error("today's CLI got a wrapper although it announces its format")
	}
}

func testReleasedNode(t *testing.T, released string, r release.Release) {
	n := startOneNode(t, released, r.Format)
	var history journal.History
	if err := json.Unmarshal([]byte(n.must(t, binary, "process", "history", "order", "--output", "json")), &history); err != nil {
		t.Fatal(err)
	}
	page, err := n.EventsAfter(t.Context(), "order", 0, registry.PageRequest{})
	if err != nil || len(page.Items) != 3 || !reflect.DeepEqual(history.Events, page.Items) || history.Record.ID != "order" {
		t.Errorf("the history is %+v, and the node has %+v, %v", history, page.Items, err)
	}
	file := filepath.Join(t.TempDir(), "backup.hfs")
	n.must(t, binary, "backup", "save", file)
	n.must(t, released, "backup", "inspect", file)

	if r.Format >= 2 && r.Format <= release.V0_5.Format {
		how := registry.Continuation{Rerun: &registry.Rerun{Names: []string{"charge"}}}
		if _, err := n.ContinueProcess(t.Context(), "order", how); registry.CodeOf(err) != registry.CodeUnsupported {
			t.Errorf("a rerun against a node without it: %v", err)
		}
	}

	if r == release.V0_4 { // it has unit rates, but no preview
		n.must(t, binary, "limit", "set", "api", "--unit-rate", "tokens=100/1m")
		if _, err := n.run(t, binary, "limit", "set", "api", "--unit-rate", "tokens=5/1m", "--dry-run"); err == nil || !strings.Contains(err.Error(), "upgrade") {
			t.Errorf("a dry run against a node without previews: %v", err)
		}
		if limits := n.must(t, binary, "limit", "list"); !strings.Contains(limits, "100/1m") {
			t.Errorf("after the dry run, the limits are %s", limits)
		}
	}

	n.must(t, binary, "process", "prune", "--older-than", "1h", "--yes")
	if r.Format >= 3 {
		n.must(t, binary, "retention", "set", "--completed", "archived")
		_, err := n.run(t, binary, "retention", "set", "--completed", "24h", "--when-full-after", "1h")
		if r.Format < 6 && (err == nil || !strings.Contains(err.Error(), "--when-full-after needs storage format 6")) {
			t.Errorf("retention by size against a node without it: %v", err)
		}
		return
	}
	for _, args := range [][]string{{"retention", "set", "--completed", "archived"}, {"archive", "run", "--to", "sqlite:" + file + ".db"}} {
		if _, err := n.run(t, binary, args...); err == nil || !strings.Contains(strings.ToLower(err.Error()), "upgrade") {
			t.Errorf("%v against a node without archives: %v", args, err)
		}
	}
}
