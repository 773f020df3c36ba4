//go:build unix && slow

package e2e_test

import (
	"archive/zip"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
)

// eachRelease runs a test in parallel with the COMMIT.zip of each release.
func eachRelease(t *testing.T, test func(t *testing.T, files fs.FS, known told)) {
	t.Parallel()
	for _, r := range release.All() {
		t.Run(r.Version, func(t *testing.T) {
			t.Parallel()
			files, known := openRelease(t, r)
			test(t, files, known)
		})
	}
}

func openRelease(t *testing.T, r release.Release) (files fs.FS, known told) {
	t.Helper()
	files = openFixture(t, r.Name()+".zip")
	text, err := fs.ReadFile(files, toldFile)
	noError(t, err)
	noError(t, json.Unmarshal(text, &known))
	return files, known
}

func openFixture(t *testing.T, name string) fs.FS {
	t.Helper()
	files, err := zip.OpenReader(filepath.Join(releasedFolder, name))
	noError(t, err)
	t.Cleanup(func() { files.Close() })
	return files
}

// extractFile copies a file of a fixture, and returns the copy's path.
func extractFile(t *testing.T, files fs.FS, name string) string {
	t.Helper()
	content, err := fs.ReadFile(files, name)
	noError(t, err)
	path := filepath.Join(t.TempDir(), name)
	noError(t, os.WriteFile(path, content, 0o600))
	return path
}

// stateOf is the hash of the state that a backup or a node's folder holds. A copy of
// the folder is read, as opening it may change it.
func stateOf(t *testing.T, files fs.FS, name string) string {
	t.Helper()
	machine := fsm.NewMachine()
	restore := func(r io.ReadCloser, err error) {
		t.Helper()
		if err == nil {
			err = errors.Join(machine.Restore(r), r.Close())
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	if name == backupFile {
		restore(files.Open(name))
	} else {
		dir := filepath.Join(t.TempDir(), name)
		copyFolder(t, dir, files, name)
		storage, err := cluster.OpenStorage(dir, name)
		if err != nil {
			t.Fatal(err)
		}
		defer storage.Close()
		snapshots, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		taken, err := snapshots.List()
		if err != nil || len(taken) == 0 {
			t.Fatalf("%s has no snapshot: %v", name, err)
		}
		_, newest, err := snapshots.Open(taken[0].ID)
		restore(newest, err)
		replay(t, machine, storage.LogStore)
	}
	hash, err := machine.Snapshot().Hash()
	if err != nil {
		t.Fatal(err)
	}
	return hash
}

// replay applies the entries behind the state, committed or not.
func replay(t *testing.T, machine *fsm.Machine, log raft.LogStore) {
	t.Helper()
	last, err := log.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	var index uint64
	machine.Read(func(v fsm.View) { index = v.Position().Index })
	if index >= last {
		t.Fatalf("the log ends at entry %d, and the snapshot holds it up to %d", last, index)
	}
	for index++; index <= last; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			t.Fatal(err)
		}
		if entry.Type != raft.LogCommand {
			machine.Skip(index)
		} else if _, err := machine.Apply(index, entry.Term, entry.Data); err != nil {
			t.Fatalf("entry %d: %v", index, err)
		}
	}
}

func copyFolder(t *testing.T, to string, files fs.FS, name string) {
	t.Helper()
	folder, err := fs.Sub(files, name)
	if err == nil {
		err = os.CopyFS(to, folder)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestStoredData_DirectoriesHoldTheSameStates compares the states before any node serves.
func TestStoredData_DirectoriesHoldTheSameStates(t *testing.T) {
	eachRelease(t, func(t *testing.T, files fs.FS, known told) {
		for name, want := range known.States {
			if got := stateOf(t, files, name); got != want {
				t.Errorf("%s holds the state %s, and held %s for the program that made it", name, got, want)
			}
		}
	})
}

// TestStoredData_DirectoriesServe starts all nodes of a cluster that was killed, at other addresses.
func TestStoredData_DirectoriesServe(t *testing.T) {
	eachRelease(t, func(t *testing.T, files fs.FS, known told) {
		c := releasedCluster(t, files, known)
		startNodes(t, binary, c.Nodes()...)
		known.await(t, dialWorker(t, c, &known))
		awaitFormat(t, c, fsm.NewestFormat)
		awaitSameState(t, c)
	})
}

// Covers G11.
func TestStoredData_DirectoriesServeWithAMemberDown(t *testing.T) {
	eachRelease(t, func(t *testing.T, files fs.FS, known told) {
		c := releasedCluster(t, files, known)
		startNodes(t, binary, c.Node(0), c.Node(1))
		requireServingAt(t, c, fsm.OldestServedFormat)
		known.await(t, dialWorker(t, c, &known))

		startNodes(t, binary, c.Node(2))
		awaitFormat(t, c, fsm.NewestFormat)
		awaitSameState(t, c)
	})
}

// releasedCluster returns three stopped nodes on the data directories of a release. Their clocks resume
// from when the released nodes were killed, so that no token has expired.
func releasedCluster(t *testing.T, files fs.FS, known told) *localcluster.Cluster {
	t.Helper()
	paralleltest.Await(t)
	c, err := localcluster.NewCluster(localcluster.Options{
		Dir: t.TempDir(), TLS: true, Args: nodetest.FastFlags,
		Env:    clockFrom(time.UnixMilli(int64(known.WallMs))),
		Volume: func(id, dir string) error { copyFolder(t, dir, files, id); return nil },
	})
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// clockFrom returns the environment of nodes whose wall clocks show the given time now.
func clockFrom(now time.Time) func(id string) []string {
	offset := time.Until(now)
	return func(string) []string { return []string{"HOLDFAST_TEST_WALL_OFFSET=" + offset.String()} }
}

// startNodes starts nodes with a binary, and waits until they are ready.
func startNodes(t *testing.T, binary string, nodes ...*localcluster.Node) {
	t.Helper()
	for _, n := range nodes {
		n.Use(binary)
		noError(t, n.Start())
	}
	for _, n := range nodes {
		noError(t, n.AwaitReady(t.Context()))
	}
}

// requireServingAt makes a write, after which the leader's state must have the given format.
func requireServingAt(t *testing.T, c *localcluster.Cluster, format uint32) {
	t.Helper()
	operator := dialNodes(t, c, c.Nodes(), client.WithRetryTimeout(nodetest.Patience))
	_, err := operator.RegisterProcess(t.Context(), note(rand.Text()))
	noError(t, err)
	var leader registry.MemberStatus
	nodetest.Eventually(t, "the leader reports its status", func() error {
		status, err := operator.ClusterStatus(t.Context())
		for _, leader = range status.Members {
			if leader.ID == status.Leader && leader.Error == "" {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("%+v", status))
	})
	if leader.Format != format {
		t.Fatalf("%s serves at format %d, want %d", leader.ID, leader.Format, format)
	}
}

// awaitFormat waits until the state of every member has the given format.
func awaitFormat(t *testing.T, c *localcluster.Cluster, format uint32) {
	t.Helper()
	operator, err := client.Dial(c.Addrs(), c.Credentials())
	if err != nil {
		t.Fatal(err)
	}
	defer operator.Close()
	nodetest.Eventually(t, fmt.Sprint("all members have format ", format), func() error {
		status, err := operator.ClusterStatus(t.Context())
		for _, m := range status.Members {
			if m.Format != format {
				return fmt.Errorf("%+v", m)
			}
		}
		return err
	})
}

func awaitSameState(t *testing.T, c *localcluster.Cluster) {
	t.Helper()
	operator, err := client.Dial(c.Addrs(), c.Credentials())
	if err != nil {
		t.Fatal(err)
	}
	defer operator.Close()
	nodetest.Eventually(t, "all nodes have the same state", func() error {
		report, err := operator.VerifyState(t.Context())
		if err == nil && !report.Agree {
			err = fmt.Errorf("%+v", report)
		}
		return err
	})
}

// await finds everything that the clients of the released program had been told, and
// goes on with it.
func (k *told) await(t *testing.T, c *client.Client) {
	t.Helper()
	ctx := t.Context()
	for writer, done := range k.Done {
		for n := 1; n <= done; n++ {
			record, err := c.GetProcess(ctx, jobOf(writer, n))
			if err != nil || record.Status.State != registry.StateCompleted {
				t.Errorf("job %d of writer %d had ended: %v, %v", n, writer, record.Status.State, err)
			}
		}
	}
	if _, err := c.RenewProcessLease(ctx, k.Lease, registry.MaxLeaseTTLMs); err != nil {
		t.Errorf("the lease is lost: %v", err)
	}
	if again := k.append(t, c); again.Sequence != k.Event.Sequence || again.OccurredAtMs != k.Event.OccurredAtMs {
		t.Errorf("a write that was sent again made event %+v, and had made %+v", again, k.Event)
	}
	if grants, err := c.ListHandleGrants(ctx, registry.SessionScope{SessionID: "agent"}, registry.PageRequest{}); err != nil || len(grants.Items) != 1 {
		t.Errorf("the grants are %+v, %v", grants, err)
	}
	for _, kind := range []string{"parked", "delayed"} {
		if early, err := claimOne(ctx, c, kind); err == nil {
			t.Errorf("%s was handed out: %+v", kind, early)
		}
	}
	if _, err := c.AppendEvent(ctx, "parked", registry.ProcessEventAppendRequest{EventType: "go", Payload: registry.JSON("1")}, nil); err != nil {
		t.Error(err)
	}
	if _, err := c.UpdateProcess(ctx, "delayed", registry.ProcessUpdate{NotBefore: new(registry.Moment)}); err != nil {
		t.Error(err)
	}
	for _, kind := range []string{"parked", "delayed"} {
		claimed, err := claimOne(ctx, c, kind)
		if err != nil || claimed.Attempt != 2 || claimed.Lease.FencingToken <= k.Lease.FencingToken {
			t.Errorf("%s is not handed out again: %+v, %v", kind, claimed, err)
		}
	}
}
