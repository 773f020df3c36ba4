//go:build unix && slow

package e2e_test

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// The files of a release are made once, by the program of the release, and never
// again: docs/design/storage-formats.md says how.
var newRelease = flag.String("release", "", "record the data folders of this program as those of the release `name`")

const (
	releasedFolder = "testdata/released"
	// toldFile is in the archive beside the folders of the nodes, and so is backupFile.
	toldFile   = "told.json"
	backupFile = "backup.hfs"
	// jobWriters work until the nodes are killed.
	jobWriters = 3
)

// told is what the clients of the released program knew, and to which states it came.
type told struct {
	// WallMs is when the nodes were killed.
	WallMs uint64 `json:"wall_ms"`
	// States are the hashes of the states by the name of folder or backup.
	States map[string]string `json:"states"`
	// Token is the secret of the worker, who had all that follows.
	Token string                `json:"token"`
	Lease registry.ProcessLease `json:"lease"`
	// Stamp belongs to the write that brought Event.
	Stamp registry.SessionStamp `json:"stamp"`
	Event registry.ProcessEvent `json:"event"`
	// Done are how many jobs each writer knew to have ended.
	Done [jobWriters]int `json:"done"`
}

var worker = registry.LeaseOwnerIdentity{OwnerID: "worker", IncarnationID: "1"}

// job is a process of a kind that workers claim.
func job(id, kind string) registry.ProcessRegistration {
	r := note(id)
	r.Identity.Kind = kind
	r.EventTypes = append(r.EventTypes, registry.ProcessEventType{Name: "go", PayloadSchema: registry.JSON("{}")})
	return r
}

var success = registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`"done"`)}

// claimOne claims the only ready process of a kind.
func claimOne(ctx context.Context, c *client.Client, kind string) (claimed registry.ClaimedProcess, err error) {
	all, err := c.ClaimNext(ctx, registry.ClaimNextRequest{Owner: worker, TTLMs: registry.MaxLeaseTTLMs, Limit: 2, Kinds: []string{kind}})
	if err == nil && len(all) != 1 {
		err = fmt.Errorf("%d processes of kind %s were ready, not one", len(all), kind)
	}
	if err != nil {
		return claimed, err
	}
	return all[0], nil
}

// unusedAddress places recorded nodes on a loopback address that no other test uses, because a node
// that starts on their data first looks for its peers there.
func unusedAddress(string) (ip string, enter []string, err error) { return "127.9.8.7", nil, nil }

// TestRecordARelease kills three nodes under load and packs what they leave.
func TestRecordARelease(t *testing.T) {
	if *newRelease == "" {
		t.Skip("it makes the files of a release: only with -release")
	}
	dir := t.TempDir()
	cluster, err := localcluster.NewCluster(localcluster.Options{
		Binary: binary, Dir: dir, TLS: true,
		Args:  append([]string{"--snapshot-entries", "150", "--snapshot-interval", "100ms", "--trailing-logs", "50"}, nodetest.FastFlags...),
		Place: unusedAddress,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Close() })
	if err := errors.Join(cluster.Start(), cluster.AwaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	var known told
	c := dialWorker(t, cluster, &known)
	leaveWork(t, c, &known)
	known.kill(t, cluster, c, dir)
	known.States = make(map[string]string)
	for _, name := range []string{"n1", "n2", "n3", backupFile} {
		known.States[name] = stateOf(t, os.DirFS(dir), name)
	}
	text, err := json.MarshalIndent(known, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, toldFile), text, 0o600); err != nil {
		t.Fatal(err)
	}
	pack(t, dir, *newRelease+".zip")
}

// dialWorker returns a client that has a token only, and makes that if there is none.
func dialWorker(t *testing.T, cluster *localcluster.Cluster, known *told) *client.Client {
	t.Helper()
	if known.Token == "" {
		operator, err := client.Dial(cluster.Addrs(), cluster.Credentials())
		if err != nil {
			t.Fatal(err)
		}
		defer operator.Close()
		if known.Token, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: "worker", Role: registry.RoleApp, TTLMs: registry.MaxTokenTTLMs}); err != nil {
			t.Fatal(err)
		}
	}
	files, err := cluster.Certificate("operator", "operator", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.Dial(cluster.Addrs(), client.WithTLS(client.TLSFiles{CA: files.CA}), client.WithToken(known.Token))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// leaveWork makes what awaitWork looks for: a lease, a write in a session, a grant, a
// parked process and a delayed one.
func leaveWork(t *testing.T, c *client.Client, known *told) {
	t.Helper()
	ctx := t.Context()
	for _, kind := range []string{"held", "parked", "delayed"} {
		if _, err := c.RegisterProcess(ctx, job(kind, kind)); err != nil {
			t.Fatal(err)
		}
	}
	held, err := claimOne(ctx, c, "held")
	if err != nil {
		t.Fatal(err)
	}
	known.Lease = held.Lease
	if known.Stamp.ID, err = c.OpenSession(ctx); err != nil {
		t.Fatal(err)
	}
	known.Stamp.Sequence, known.Stamp.Floor = 1, 1
	known.Event = known.append(t, c)
	if _, err := c.GrantHandle(ctx, registry.SessionScope{SessionID: "agent"}, "held", registry.ProcessHandleDescriptor{Label: new("mine")}); err != nil {
		t.Fatal(err)
	}
	parked, err := claimOne(ctx, c, "parked")
	if err == nil {
		err = c.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: "parked", LeaseToken: parked.Lease.LeaseToken}, registry.Parking{EventTypes: []string{"go"}})
	}
	if err != nil {
		t.Fatal(err)
	}
	delayed, err := claimOne(ctx, c, "delayed")
	if err == nil {
		err = c.ReleaseForRetry(ctx, registry.ProcessLeaseCompletion{ProcessID: "delayed", LeaseToken: delayed.Lease.LeaseToken}, registry.Retry{
			NotBefore: registry.Moment{AfterMs: 3_600_000}, Failure: &registry.RunFailure{Code: "busy", Message: "try later"},
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// append makes the write of the session, which appends one event however often it is
// sent.
func (k *told) append(t *testing.T, c *client.Client) registry.ProcessEvent {
	t.Helper()
	fence := k.Lease.Fence()
	result, err := c.AppendEvent(registry.WithSession(t.Context(), k.Stamp), "held", registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`{"n":1}`)}, fence)
	if err != nil {
		t.Fatal(err)
	}
	return result.Event
}

// jobOf is the id of a writer's job, from 1.
func jobOf(writer, n int) string { return fmt.Sprintf("job-%d-%03d", writer, n) }

// kill kills all nodes while the writers work, once each has taken a snapshot.
func (k *told) kill(t *testing.T, cluster *localcluster.Cluster, c *client.Client, dir string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var writing sync.WaitGroup
	for writer := range jobWriters {
		writing.Go(func() {
			for n := 1; ; n++ {
				kind := fmt.Sprint("email-", writer)
				_, err := c.RegisterProcess(ctx, job(jobOf(writer, n), kind))
				var claimed registry.ClaimedProcess
				if err == nil {
					claimed, err = claimOne(ctx, c, kind)
				}
				if err == nil {
					_, err = c.CompleteProcess(ctx, claimed.Record.ID, success, claimed.Lease.Fence())
				}
				if err != nil {
					if ctx.Err() == nil {
						t.Errorf("writer %d: %v", writer, err)
					}
					return
				}
				k.Done[writer] = n
			}
		})
	}
	nodetest.Eventually(t, "each node has a snapshot", func() error {
		taken, err := filepath.Glob(filepath.Join(dir, "n*", "snapshots", "*", "state.bin"))
		if err == nil && len(taken) < cluster.Len() {
			err = fmt.Errorf("%d snapshots", len(taken))
		}
		return err
	})
	backup, err := os.Create(filepath.Join(dir, backupFile))
	if err != nil {
		t.Fatal(err)
	}
	operator, err := client.Dial(cluster.Addrs(), cluster.Credentials())
	if err != nil {
		t.Fatal(err)
	}
	defer operator.Close()
	err = operator.SaveBackup(ctx, func(part registry.BackupPart) error {
		_, err := backup.Write(part.Data)
		return err
	})
	if err = errors.Join(err, backup.Close()); err != nil {
		t.Fatal(err)
	}
	k.WallMs = uint64(time.Now().UnixMilli())
	for _, n := range cluster.Nodes() {
		if err := n.Kill(); err != nil {
			t.Error(err)
		}
	}
	stop()
	writing.Wait()
}

// pack makes a zip file of the release.
func pack(t *testing.T, dir, name string) {
	t.Helper()
	path := filepath.Join(releasedFolder, name)
	if err := os.MkdirAll(releasedFolder, 0o755); err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatalf("files of a release are never written again: %v", err)
	}
	defer file.Close()
	// The certificates and the logs are not part of it.
	if err := errors.Join(os.RemoveAll(filepath.Join(dir, "certs")), removeAll(filepath.Join(dir, "*.log"))); err != nil {
		t.Fatal(err)
	}
	archive := zip.NewWriter(file)
	if err := errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close()); err != nil {
		t.Fatal(err)
	}
}

func removeAll(pattern string) error {
	paths, err := filepath.Glob(pattern)
	for _, path := range paths {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}
