//go:build unix && slow

package e2e_test

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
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

// eachRelease runs a test with the files of each release: see told.
func eachRelease(t *testing.T, test func(t *testing.T, r release.Release, files fs.FS, known told)) {
	for _, r := range release.All() {
		t.Run(r.Name(), func(t *testing.T) {
			archive, err := zip.OpenReader(filepath.Join(releasedFolder, r.Name()+".zip"))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { archive.Close() })
			text, err := fs.ReadFile(archive, toldFile)
			if err != nil {
				t.Fatal(err)
			}
			var known told
			if err := json.Unmarshal(text, &known); err != nil {
				t.Fatal(err)
			}
			test(t, r, archive, known)
		})
	}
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

// TestReleasedFoldersHoldTheSameStates compares them before any node serves.
func TestReleasedFoldersHoldTheSameStates(t *testing.T) {
	eachRelease(t, func(t *testing.T, _ release.Release, files fs.FS, known told) {
		for name, want := range known.States {
			if got := stateOf(t, files, name); got != want {
				t.Errorf("%s holds the state %s, and held %s for the program that made it", name, got, want)
			}
		}
	})
}

// TestReleasedFoldersServe starts nodes on the folders of a cluster that was killed,
// at other addresses.
func TestReleasedFoldersServe(t *testing.T) {
	eachRelease(t, func(t *testing.T, _ release.Release, files fs.FS, known told) {
		c := startReleased(t, files, &known, binary, binary, binary)
		known.await(t, dialWorker(t, c, &known))
		awaitSameState(t, c)
	})
}

// TestAReleasedBackupBeginsANewCluster: nobody holds a lease there, and fencing tokens go
// on above those of the old one.
func TestAReleasedBackupBeginsANewCluster(t *testing.T) {
	eachRelease(t, func(t *testing.T, _ release.Release, files fs.FS, known told) {
		paralleltest.Await(t)
		one, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { one.Close() })
		text, err := fs.ReadFile(files, backupFile)
		if err != nil {
			t.Fatal(err)
		}
		n, path := one.Node(0), filepath.Join(t.TempDir(), backupFile)
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		command := exec.CommandContext(t.Context(), binary, "recover", "--data-dir", n.DataDir, "--peers", n.ID+"="+n.Addr, "--from-backup", path, "--yes")
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, output)
		}
		if err := errors.Join(n.Start(), n.AwaitReady(t.Context())); err != nil {
			t.Fatal(err)
		}
		c, err := client.Dial(one.Addrs())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if held, err := claimOne(t.Context(), c, "held"); err != nil || held.Lease.FencingToken <= known.Lease.FencingToken {
			t.Errorf("%+v, %v", held, err)
		}
	})
}

// TestReleasedProgram_RollingUpgrade is a rolling upgrade from each release, on the data
// directories that it left. Nodes of both versions lead. The cluster keeps the release's format
// until the last released node is upgraded.
// Covers G11.
func TestReleasedProgram_RollingUpgrade(t *testing.T) {
	eachRelease(t, func(t *testing.T, r release.Release, files fs.FS, known told) {
		_, released := buildRelease(t, r)
		c := startReleased(t, files, &known, binary, released, released)
		worker := dialWorker(t, c, &known)
		known.await(t, worker)
		lead := func(n *localcluster.Node) {
			t.Helper()
			operator, err := client.Dial(c.Addrs(), c.Credentials())
			if err != nil {
				t.Fatal(err)
			}
			defer operator.Close()
			nodetest.Eventually(t, n.ID+" leads", func() error {
				status, err := operator.ClusterStatus(t.Context())
				if err != nil || status.Leader == n.ID {
					return err
				}
				return errors.Join(operator.TransferLeadership(t.Context(), n.ID), fmt.Errorf("%s still leads", status.Leader))
			})
			if _, err := worker.RegisterProcess(t.Context(), note("under-"+n.ID)); err != nil {
				t.Errorf("a write under %s: %v", n.ID, err)
			}
			awaitSameState(t, c)
		}
		for _, n := range c.Nodes() {
			lead(n)
		}
		awaitFormat(t, c, r.Format)
		for _, n := range c.Nodes()[1:] {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
			n.Use(binary)
			if err := errors.Join(n.Start(), n.AwaitReady(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
		lead(c.Node(2))
		awaitFormat(t, c, fsm.NewestFormat)
	})
}

// startReleased starts a node with each of the programs. Their clocks go on from when
// the released nodes were killed, so that no token has ended.
func startReleased(t *testing.T, files fs.FS, known *told, binaries ...string) *localcluster.Cluster {
	t.Helper()
	paralleltest.Await(t)
	offset := time.Until(time.UnixMilli(int64(known.WallMs)))
	c, err := localcluster.NewCluster(localcluster.Options{
		Dir: t.TempDir(), TLS: true, Args: nodetest.FastFlags,
		Env:    func(string) []string { return []string{"HOLDFAST_TEST_WALL_OFFSET=" + offset.String()} },
		Volume: func(id, dir string) error { copyFolder(t, dir, files, id); return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	for i, binary := range binaries {
		c.Node(i).Use(binary)
	}
	if err := errors.Join(c.Start(), c.AwaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	return c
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
