//go:build unix && slow

package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// A cluster has one archive, so a release's COMMIT.jobs.zip has a directory for each kind of database.
// It holds the data directory n1 with its value store, and these files.
const (
	sqliteFile = "history.db"
	dumpFile   = "history.sql"
	// killedFile has the time at which the node was killed, in Unix milliseconds.
	killedFile = "killed.txt"
	// manualFile is the release's page about the archive, with its queries.
	manualFile = "archive.md"
)

// TestRecordTheJobsOfARelease runs the node, the archiver, the CLI and a worker that it has built from
// the release's commit, and packs what they leave. This version only waits for them.
func TestRecordTheJobsOfARelease(t *testing.T) {
	r, dir := releasetest.ToRecord(t, *newRelease), t.TempDir()
	recordJobs(t, r, filepath.Join(dir, "sqlite"), "sqlite:"+filepath.Join(dir, "sqlite", sqliteFile))

	url := pgtest.Start(t).Database("")
	recordJobs(t, r, filepath.Join(dir, "postgres"), url)
	dumpPostgres(t, url, filepath.Join(dir, "postgres", dumpFile))
	pack(t, dir, r.Name()+".jobs.zip")
}

func dumpPostgres(t *testing.T, url, file string) {
	dump, err := exec.CommandContext(t.Context(), "pg_dump", "--inserts", "--no-owner", url).Output()
	noError(t, err)
	dump = regexp.MustCompile(`(?m)^\\(un)?restrict .*$`).ReplaceAll(dump, nil) // only psql knows these
	noError(t, os.WriteFile(file, dump, 0o600))
}

// startRecordedNode starts a node of a release in dir. It takes snapshots often.
func startRecordedNode(t *testing.T, r release.Release, dir string) (*localcluster.Cluster, oneNode) {
	_, released := buildRelease(t, r)
	cluster, err := localcluster.NewCluster(localcluster.Options{
		Binary: released, Dir: dir, Nodes: 1,
		Args: append([]string{"--snapshot-entries", "20", "--snapshot-interval", "100ms"}, nodetest.FastFlags...),
	})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	noError(t, errors.Join(cluster.Start(), cluster.AwaitReady(t.Context())))
	awaitFormat(t, cluster, r.Format)
	c, err := client.Dial(cluster.Addrs())
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	return cluster, oneNode{c, cluster.Addrs()[0]}
}

// noteKill writes killedFile, and removes the log of the killed node.
func noteKill(t *testing.T, cluster *localcluster.Cluster, dir string) {
	killed := strconv.FormatInt(time.Now().UnixMilli(), 10)
	noError(t, os.WriteFile(filepath.Join(dir, killedFile), []byte(killed), 0o600))
	noError(t, os.Remove(cluster.Node(0).LogPath()))
}

// recordJobs leaves what checkReleasedJobs and checkReleasedArchive look for.
func recordJobs(t *testing.T, r release.Release, dir, database string) {
	ctx := t.Context()
	source, released := buildRelease(t, r)
	worker := buildWorker(t, source, "jobs")
	cluster, n := startRecordedNode(t, r, dir)
	c := n.Client

	stop := startWorker(t, worker, "recorder", n.addr)
	for _, id := range []string{"order-17", "order-18", "large", "odd"} {
		nodetest.Eventually(t, id+" has finished", func() error {
			_, err := work.AwaitTree(ctx, c, id)
			return err
		})
	}
	awaitSuspension(t, c, "report")
	awaitSuspension(t, c, approvalOf(t, c))
	stop()

	archiver := startArchiverOf(t, released, cluster.Addrs(), "--to", database, "--linger", "0")
	n.must(t, released, "retention", "set", "--kind", "order", "--completed", "archived")
	awaitEmptyBacklog(t, c)
	awaitDeletion(t, c, "order-17")
	noError(t, archiver.Process.Signal(syscall.SIGTERM))
	noError(t, archiver.Wait())

	// The first generation of this job is left only in the backlog.
	n.must(t, released, "job", "submit", "idle", "null", "--id", "backlog")
	n.must(t, released, "job", "cancel", "backlog")
	n.must(t, released, "job", "restart", "backlog")
	nodetest.Eventually(t, "the node has a snapshot", func() error {
		taken, err := filepath.Glob(filepath.Join(dir, "n1", "snapshots", "*", "state.bin"))
		if len(taken) == 0 {
			return errors.Join(err, errors.New("it has none"))
		}
		return nil
	})
	noError(t, cluster.Node(0).Kill())
	noteKill(t, cluster, dir)

	manual, err := os.ReadFile(filepath.Join(source, "docs/operations", manualFile))
	noError(t, err)
	noError(t, os.WriteFile(filepath.Join(dir, manualFile), manual, 0o600))
}

// approvalOf returns the ID of the child for which the job "report" waits.
func approvalOf(t *testing.T, c *client.Client) string {
	t.Helper()
	for job, err := range work.List(t.Context(), c, registry.ProcessListFilter{Status: registry.StatusAny}) {
		noError(t, err)
		if job.Kind == "approval" {
			return job.ID
		}
	}
	t.Fatal("the report has no child")
	return ""
}

func awaitEmptyBacklog(t *testing.T, c *client.Client) {
	t.Helper()
	nodetest.Eventually(t, "every finish is archived", func() error {
		status, err := c.GetArchive(t.Context())
		if status.ID == "" || status.Last != status.Cursor.Position {
			return errors.Join(err, fmt.Errorf("%+v", status))
		}
		return err
	})
}
