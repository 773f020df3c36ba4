//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// docs/design/performance.md has the command for the long run.
var (
	archiveJobs   = flag.Int("archive.jobs", 20_000, "how many jobs pass through the archive")
	archiveQuota  = flag.Uint64("archive.quota", 16, "the nodes' state quota in MiB")
	archiveRounds = flag.Int("archive.rounds", 1, "how often the leader, the archiver and the database are each killed")
	archiveLinger = flag.Duration("archive.linger", 2*time.Second, "the archivers' --linger")
)

// An archiver is a process of `holdfast archive run`.
type archiver struct {
	*exec.Cmd
	log string
}

func startArchiver(t *testing.T, addrs []string, args ...string) *archiver {
	t.Helper()
	return startArchiverOf(t, binary, addrs, args...)
}

func startArchiverOf(t *testing.T, binary string, addrs []string, args ...string) *archiver {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "archiver.log"))
	noError(t, err)
	defer log.Close()
	a := &archiver{exec.Command(binary, append([]string{"archive", "run", "--addrs", strings.Join(addrs, ",")}, args...)...), log.Name()}
	a.Stderr, a.Env = log, []string{}
	noError(t, localcluster.Spawn(a.Cmd))
	t.Cleanup(func() {
		a.Process.Kill()
		a.Wait()
		if t.Failed() {
			t.Logf("an archiver's log:\n%s", a.output())
		}
	})
	return a
}

func (a *archiver) output() string {
	text, _ := os.ReadFile(a.log)
	return string(text)
}

// TestEveryJobIsArchivedOnceUnderKills passes more jobs through a cluster than its quota holds.
// Covers G20.
func TestEveryJobIsArchivedOnceUnderKills(t *testing.T) {
	paralleltest.Await(t)
	ctx, total, quota := t.Context(), *archiveJobs, *archiveQuota<<20
	postgres := pgtest.Start(t)
	url := postgres.Database("")
	// The default temporary directory of these tests is in memory.
	dir, err := os.MkdirTemp("/tmp", "archive")
	noError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: dir, Args: []string{"--state-quota", fmt.Sprint(quota)}})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	noError(t, errors.Join(cluster.Start(), cluster.AwaitReady(ctx)))
	awaitFormat(t, cluster, fsm.NewestFormat)
	c, err := client.Dial(cluster.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	noError(t, err)
	defer c.Close()
	noError(t, c.SetRetention(ctx, registry.RetentionRule{CompletedArchived: true, FailedArchived: true}))
	start := func() *archiver {
		return startArchiver(t, cluster.Addrs(), "--to", url, "--linger", archiveLinger.String())
	}
	archivers := []*archiver{start(), start()}

	faults := []func(){
		func() {
			leader, err := cluster.Leader(ctx)
			noError(t, err)
			n := cluster.Node(leader)
			noError(t, errors.Join(n.Kill(), n.Start(), n.AwaitReady(ctx)))
		},
		func() {
			postgres.Kill()
			nodetest.Eventually(t, "the archiver reports the outage", func() error {
				status, err := c.GetArchive(ctx)
				if err == nil && status.Problem == "" {
					err = errors.New("it has no problem")
				}
				return err
			})
			postgres.Restart()
		},
		func() {
			nodetest.Eventually(t, "the working archiver is killed", func() error {
				status, err := c.GetArchive(ctx)
				i := slices.IndexFunc(archivers, func(a *archiver) bool { return strings.Contains(status.Holder, fmt.Sprintf(":%d:", a.Process.Pid)) })
				if i < 0 {
					return errors.Join(err, fmt.Errorf("the holder is %q", status.Holder))
				}
				noError(t, archivers[i].Process.Kill())
				archivers[i] = start()
				return nil
			})
		},
	}

	began, kills, killed := time.Now(), len(faults)**archiveRounds, 0
	load := startArchiveLoad(t, c, total, kills)
	var peak uint64
	var lags []uint64
	progressed, logged, last := time.Now(), time.Now(), int64(0)
	for done := int64(0); done < int64(total); done = load.done.Load() {
		if killed < kills && done > int64(total*(killed+1)/(kills+1)) {
			close(load.faultBegan[killed])
			faults[killed%len(faults)]()
			killed++
		}
		if done > last {
			progressed, last = time.Now(), done
		}
		if t.Failed() || time.Since(progressed) > nodetest.Patience {
			t.Fatalf("stopped after %d jobs", done)
		}
		state := largestState(ctx, c)
		status, _ := c.GetArchive(ctx)
		peak, lags = max(peak, state), append(lags, status.LagMs)
		if time.Since(logged) > time.Minute {
			logged = time.Now()
			t.Logf("%d jobs, %d kills: state %d MiB, lag %d ms", done, killed, state>>20, status.LagMs)
		}
		retry.Sleep(ctx, 250*time.Millisecond)
	}
	took := time.Since(began)
	if killed < kills {
		t.Errorf("the jobs finished after %d of %d faults", killed, kills)
	}
	nodetest.Eventually(t, "every job is archived and deleted", func() error {
		status, err := c.GetArchive(ctx)
		left, listErr := c.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}, registry.PageRequest{Size: 1})
		if status.Last != status.Cursor.Position || len(left.Items) > 0 {
			return fmt.Errorf("%+v, and %d or more jobs", status, len(left.Items))
		}
		return errors.Join(err, listErr)
	})
	slices.Sort(lags)
	t.Logf("%d jobs in %v, %.0f a second, and %d kills; drained %v later; state at most %d MiB; lag %d ms in the median, and at most %d; %d submissions were rejected by the quota",
		total, took.Round(time.Second), float64(total)/took.Seconds(), killed, (time.Since(began) - took).Round(time.Second), peak>>20, lags[len(lags)/2], lags[len(lags)-1], load.rejected.Load())
	if left := largestState(ctx, c); left > quota/8 {
		t.Errorf("the empty state has %d bytes", left)
	}
	checkArchivedLoad(t, postgres.Open(url), total)
	awaitSameState(t, cluster)
}

func largestState(ctx context.Context, c *client.Client) (bytes uint64) {
	status, _ := c.ClusterStatus(ctx)
	for _, m := range status.Members {
		bytes = max(bytes, m.StateBytes)
	}
	return bytes
}

// archiveLoad runs the jobs job-0, job-1 and so on. Every 10th has a step, every 100th a child too, and
// every 1,000th fails in the end.
type archiveLoad struct {
	done, rejected atomic.Int64
	// The faults are due at equal shares of the jobs. The jobs from half a share later wait for theirs, so
	// that no machine is fast enough to leave a fault without load.
	faultBegan []chan struct{}
}

func (l *archiveLoad) awaitFault(ctx context.Context, n, total int) {
	if halves := 2 * (len(l.faultBegan) + 1) * n / total; halves >= 3 {
		select {
		case <-l.faultBegan[(halves-3)/2]:
		case <-ctx.Done():
		}
	}
}

func startArchiveLoad(t *testing.T, c *client.Client, total, faults int) *archiveLoad {
	const batch, window = 250, 8
	load, finished := new(archiveLoad), make([]atomic.Bool, total)
	for range faults {
		load.faultBegan = append(load.faultBegan, make(chan struct{}))
	}
	room := make(chan struct{}, batch*window)
	w := work.NewWorker(c, work.WithConcurrency(256), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "child", func(_ context.Context, _ *work.Run, n int) (int, error) { return n, nil })
	work.Handle(w, "job", func(ctx context.Context, run *work.Run, n int) (result int, err error) {
		result = n
		if n%10 == 0 {
			result, err = work.Do(ctx, run, "step", func(context.Context) (int, error) { return n, nil })
		}
		if n%100 == 0 && err == nil {
			result, err = work.Spawn[int](ctx, run, "child", "child", n).Await(ctx)
		}
		if err != nil {
			return 0, err
		}
		if !finished[n].Swap(true) {
			load.done.Add(1)
			<-room
		}
		if n%1000 == 0 {
			return 0, work.Fail("unlucky", errors.New("every 1,000th fails"))
		}
		return result, nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	running.Go(func() { w.Run(ctx) })
	var next atomic.Int64
	for range 2 * batch {
		running.Go(func() {
			for n := int(next.Add(1)) - 1; n < total; n = int(next.Add(1)) - 1 {
				load.awaitFault(ctx, n, total)
				select {
				case room <- struct{}{}:
				case <-ctx.Done():
					return
				}
				for {
					_, err := work.Submit(ctx, c, "job", n, work.ID(fmt.Sprint("job-", n)), work.Label("shard", strconv.Itoa(n%16)))
					if !retry.StateFull(err) {
						// LifeEnded answers the retry of a submission whose job has been deleted since.
						if err != nil && ctx.Err() == nil && registry.CodeOf(err) != registry.CodeLifeEnded {
							t.Errorf("submit job %d: %v", n, err)
						}
						break
					}
					load.rejected.Add(1)
					retry.Sleep(ctx, time.Second)
				}
			}
		})
	}
	return load
}

func checkArchivedLoad(t *testing.T, db *sql.DB, total int) {
	for query, want := range map[string]int{
		`SELECT count(*) FROM jobs`: total + total/100,
		`SELECT count(DISTINCT input::text::int) FROM jobs WHERE kind = 'job' AND NOT lost AND job_id = 'job-' || input
			AND (labels->>'shard')::int = input::text::int % 16
			AND CASE WHEN input::text::int % 1000 = 0 THEN error_code = 'unlucky' ELSE result::text = input::text END`: total,
		`SELECT count(DISTINCT parent_id) FROM jobs WHERE kind = 'child' AND parent_id = 'job-' || result`: total / 100,
		`SELECT count(*) FROM steps WHERE name = 'step' AND job_id = 'job-' || value`:                      total / 10,
		`SELECT count(*) FROM archive_ranges WHERE gap`:                                                    0,
	} {
		var got int
		if err := db.QueryRow(query).Scan(&got); err != nil || got != want {
			t.Errorf("%s: %d, want %d: %v", query, got, want, err)
		}
	}
	var size int
	noError(t, db.QueryRow(`SELECT pg_database_size(current_database())`).Scan(&size))
	t.Logf("the database has %d MiB", size>>20)
}

// TestTheArchiveFollowsARestoredCluster replaces a cluster under a running archiver, which must exit.
func TestTheArchiveFollowsARestoredCluster(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	ctx, dir := t.Context(), t.TempDir()
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: dir, Nodes: 1, Args: nodetest.FastFlags})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	noError(t, errors.Join(cluster.Start(), cluster.AwaitReady(ctx)))
	awaitFormat(t, cluster, fsm.NewestFormat)
	n := cluster.Node(0)
	try := func(args ...string) (string, error) {
		cmd := exec.Command(binary, args...)
		cmd.Env = []string{"HOLDFAST_ADDRS=" + n.Addr}
		output, err := cmd.CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%v: %w: %s", args, err, output)
		}
		return string(output), err
	}
	run := func(args ...string) string {
		t.Helper()
		output, err := try(args...)
		noError(t, err)
		return output
	}
	awaitArchived := func(id, pattern string) {
		t.Helper()
		nodetest.Eventually(t, id+" is archived", func() error {
			output, err := try("archive", "get", id)
			if err == nil && !regexp.MustCompile(pattern).MatchString(output) {
				err = fmt.Errorf("it does not match %s:\n%s", pattern, output)
			}
			return err
		})
	}
	cancel := func(id, reason string) {
		t.Helper()
		run("job", "cancel", id, "--reason", reason)
		awaitArchived(id, reason)
	}
	for _, id := range []string{"before", "twice", "after"} {
		run("job", "submit", "idle", "null", "--id", id)
	}
	to := "sqlite:" + filepath.Join(dir, "a b#%.db")
	// The flag covers only the first cluster that the archiver meets.
	a := startArchiver(t, cluster.Addrs(), "--to", to, "--linger", "0", "--adopt")
	cancel("before", "in both histories")
	backup := filepath.Join(dir, "backup")
	run("backup", "save", backup)
	cancel("twice", "in the lost history")
	cancel("after", "in the lost history")

	noError(t, errors.Join(n.Stop(), os.RemoveAll(n.DataDir)))
	run("recover", "--from-backup", backup, "--data-dir", n.DataDir, "--peers", n.ID+"="+n.Addr, "--yes")
	noError(t, errors.Join(n.Start(), n.AwaitReady(ctx)))
	nodetest.Eventually(t, "the archiver rejects the restored cluster", func() error {
		if output := a.output(); !strings.Contains(output, "start one archiver with --adopt") {
			return errors.New(output)
		}
		return nil
	})
	if err := a.Wait(); a.ProcessState.ExitCode() != 1 {
		t.Errorf("the archiver has exited with %v", err)
	}
	if output := run("archive", "get", "after"); regexp.MustCompile(`(?m)^lost `).MatchString(output) {
		t.Errorf("a row was marked without --adopt:\n%s", output)
	}
	a = startArchiver(t, cluster.Addrs(), "--to", to, "--linger", "0", "--adopt")
	awaitArchived("after", `(?m)^lost `)
	cancel("twice", "in the new history")
	awaitArchived("twice", `(?s)in the new history.*cancelled \(lost\)`)
	if output := run("archive", "get", "before"); strings.Contains(output, "lost") {
		t.Errorf("a job from before the backup is lost:\n%s", output)
	}

	noError(t, a.Process.Signal(syscall.SIGTERM))
	noError(t, a.Wait())
	if output := run("archive", "status"); !strings.Contains(output, "none is working") {
		t.Errorf("the lease was not released:\n%s", output)
	}
	run("archive", "drop", "--yes")
	if output, err := try("archive", "run", "--to", to); err == nil || !strings.Contains(output, "--accept-gap") {
		t.Errorf("an archiver ran after the drop: %s", output)
	}
}
