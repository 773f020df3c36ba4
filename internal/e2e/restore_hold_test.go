//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// restoreSite is one node, which a test loses and recovers.
type restoreSite struct {
	*testing.T
	cluster *localcluster.Cluster
	node    *localcluster.Node
	client  *client.Client
}

func newRestoreSite(t *testing.T) *restoreSite {
	paralleltest.Await(t)
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Close() })
	return &restoreSite{T: t, cluster: cluster, node: cluster.Node(0)}
}

func startRestoreSite(t *testing.T) *restoreSite {
	s := newRestoreSite(t)
	s.start()
	awaitFormat(t, s.cluster, fsm.NewestFormat)
	return s
}

func (s *restoreSite) must(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

func (s *restoreSite) start() {
	s.Helper()
	s.must(s.node.Start(), s.node.AwaitReady(s.Context()))
	c, err := client.Dial(s.cluster.Addrs())
	s.must(err)
	s.Cleanup(func() { c.Close() })
	s.client = c
}

// run runs a command, and expects its output to have each of the texts.
func (s *restoreSite) run(line string, texts ...string) {
	s.Helper()
	s.runArgs(strings.Fields(line), texts...)
}

func (s *restoreSite) runArgs(args []string, texts ...string) {
	s.Helper()
	command := exec.CommandContext(s.Context(), binary, args...)
	command.Env = append(os.Environ(), "HOLDFAST_ADDRS="+s.node.Addr)
	output, err := command.CombinedOutput()
	if err != nil || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(string(output), text) }) {
		s.Fatalf("holdfast %s: %v, want %q in:\n%s", args, err, texts, output)
	}
}

func (s *restoreSite) recover(flags string, texts ...string) {
	s.Helper()
	s.run(fmt.Sprintf("recover --data-dir %s --peers %s=%s --yes %s", s.node.DataDir, s.node.ID, s.node.Addr, flags), texts...)
	s.start()
}

func (s *restoreSite) submit(kind, id string, opts ...work.Option) {
	s.Helper()
	_, err := work.Submit(s.Context(), s.client, kind, nil, append(opts, work.ID(id))...)
	s.must(err)
}

// dispatches claims all that is ready, and checks the IDs.
func (s *restoreSite) dispatches(want ...string) []registry.ClaimedProcess {
	s.Helper()
	request := registry.ClaimNextRequest{Owner: worker, TTLMs: registry.MaxLeaseTTLMs, Limit: registry.MaxClaims, DerivesKeys: true}
	claimed, err := s.client.ClaimNext(s.Context(), request)
	var ids []string
	for _, claim := range claimed {
		ids = append(ids, claim.Record.ID)
	}
	if err != nil || !slices.Equal(ids, want) {
		s.Fatalf("dispatched %q, %v; want %q", ids, err, want)
	}
	return claimed
}

// bank has a schedule with a SQL step, and a job with an at-most-once step.
type bank struct {
	db    *sql.DB
	wires atomic.Int64
}

func (b *bank) serve(s *restoreSite) (stop func()) {
	w := work.NewWorker(s.client, work.WithLogger(nodetest.Logger(s.T)))
	work.Handle(w, "fee", func(ctx context.Context, run *work.Run, _ any) (any, error) {
		return worksql.Do(ctx, run, "book", b.db, func(ctx context.Context, tx *sql.Tx) (any, error) {
			_, err := tx.ExecContext(ctx, `INSERT INTO fees VALUES (?)`, run.ID())
			return nil, err
		})
	})
	work.Handle(w, "payout", func(ctx context.Context, run *work.Run, _ any) (int64, error) {
		return work.Do(ctx, run, "wire", func(context.Context) (int64, error) { return b.wires.Add(1), nil }, work.StepOnce())
	})
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = w.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	s.Cleanup(stop)
	return stop
}

// fees returns the IDs of the runs that have booked a fee, oldest first.
func (b *bank) fees(s *restoreSite) []string {
	var ids string
	s.must(b.db.QueryRow(`SELECT coalesce(group_concat(job, ' ' ORDER BY job), '') FROM fees`).Scan(&ids))
	return strings.Fields(ids)
}

func (b *bank) awaitFees(s *restoreSite, count int) {
	s.Helper()
	nodetest.Eventually(s.T, fmt.Sprint(count, " fees are booked"), func() error {
		if fees := b.fees(s); len(fees) < count {
			return fmt.Errorf("there are %q", fees)
		}
		return nil
	})
}

func TestRestore_RepeatsNoEffect(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "bank.db")+"?_pragma=busy_timeout(20000)")
	s.must(err)
	t.Cleanup(func() { db.Close() })
	_, err = db.Exec(`CREATE TABLE fees (job text)`)
	s.must(err, worksql.CreateTables(t.Context(), db))
	b := &bank{db: db}

	s.submit("payout", "paid")
	s.runArgs([]string{"schedule", "set", "fee", "--kind", "fee", "--cron", "@every 1s"})
	backup := filepath.Join(t.TempDir(), "state.hfs")
	s.run("backup save " + backup)
	stop := b.serve(s)
	_, err = work.Await[int64](t.Context(), s.client, "paid")
	s.must(err)
	b.awaitFees(s, len(b.fees(s))+4)
	stop()
	lost := b.fees(s)
	s.must(s.node.Kill(), os.RemoveAll(s.node.DataDir))

	s.recover("--from-backup "+backup, "paid", "BACKFILLED SINCE", "All jobs are held")
	b.serve(s)
	s.run("cluster status", "warning: all jobs are held")
	last := lost[len(lost)-1]
	awaitJob := func(what string, holds func(*registry.ProcessRecord) bool) {
		t.Helper()
		nodetest.Eventually(t, what, func() error {
			job, err := s.client.GetProcess(t.Context(), last)
			if err == nil && !holds(&job) {
				err = fmt.Errorf("it is %+v", job)
			}
			return err
		})
	}
	awaitJob("the last lost run is backfilled, and held", func(job *registry.ProcessRecord) bool {
		return slices.Equal(job.HeldBackBy, []string{rules.HoldKey})
	})
	s.run("job cancel paid")
	s.run("limit resume " + rules.HoldKey)
	awaitJob("that run finds its lost row", func(job *registry.ProcessRecord) bool {
		return rules.FailureCode(job) == work.FailureStepChanged
	})
	b.awaitFees(s, len(lost)+3)

	s.run("schedule pause fee")
	nodetest.Eventually(t, "every run has booked one fee", func() error {
		var runs []string
		filter := registry.ProcessListFilter{Kind: "fee", Status: registry.StatusAny}
		page, err := s.client.ListProcesses(t.Context(), filter, registry.PageRequest{Size: registry.MaxPageSize})
		for _, job := range page.Items {
			runs = append(runs, job.ID)
		}
		if fees := b.fees(s); err != nil || !slices.Equal(fees, runs) {
			return fmt.Errorf("the runs are %q, and the fees %q: %v", runs, fees, err)
		}
		return nil
	})
	if wires := b.wires.Load(); wires != 1 {
		t.Errorf("the at-most-once step has run %d times", wires)
	}
}

func TestRecover_HoldAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	s.submit("mail", "once", work.Once())
	s.submit("mail", "keys", work.LimitKeys("a", "b", "c", "d"))
	s.submit("mail", "delayed", work.After(time.Hour))
	s.submit("report", "failed")
	s.run("job cancel failed")
	for _, process := range []registry.ProcessRegistration{rules.MarkedLockRegistration("locks/nightly", ""), rules.LockRegistration("tracked", "")} {
		_, err := s.client.RegisterProcess(t.Context(), process)
		s.must(err)
	}
	s.must(s.node.Kill())
	s.recover("", "3 unfinished jobs", "Externally owned processes are not listed: 1.")

	s.submit("report", "new")
	_, err := s.client.Batch(t.Context(), []registry.Operation{operation.RegisterProcess{Registration: note("in a batch")}})
	s.must(err)
	s.run("job continue failed")
	s.dispatches()

	s.run("job release --held once")
	s.dispatches("once")
	s.run("job cancel keys")
	s.run("job retry keys")
	s.dispatches()
	s.run("job release --held --kind mail", "released 2 jobs")
	s.dispatches("keys" + rules.RetryMark + "1")

	s.run("limit resume " + rules.HoldKey)
	s.submit("report", "after")
	s.dispatches("new", "in a batch", "failed", "after")
}

func TestRecover_AnAtMostOnceJobWaitsForTheOperator(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	s.submit("charge", "paid", work.Once(), work.OnFailure("undo"))
	s.submit("charge", "unpaid", work.Once(), work.OnFailure("undo"))
	for _, claim := range s.dispatches("paid", "unpaid") {
		_, err := s.client.RecordFirstStarted(t.Context(), claim.Record.ID, registry.ProcessStarted{Owner: worker}, claim.Lease.Fence())
		s.must(err)
	}
	s.must(s.node.Kill())
	s.recover("")

	s.run("job cancel paid --force", "canceled")
	s.run("job list", "unpaid")
	s.run("limit resume " + rules.HoldKey)
	nodetest.Eventually(t, "only the job that was not canceled has a failure handler", func() error {
		paid, err1 := s.client.GetProcess(t.Context(), "paid")
		unpaid, err2 := s.client.GetProcess(t.Context(), "unpaid")
		if paid.Runs.FailureHandler != nil || unpaid.Runs.FailureHandler == nil {
			return errors.Join(err1, err2, fmt.Errorf("the jobs are %s and %s", paid.Status.State, unpaid.Status.State))
		}
		return nil
	})
}

func TestRecover_ListsRunningAndRecentJobsFirst(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	s.submit("mail", "running")
	s.dispatches("running")
	s.run("job submit mail null --id old")
	s.run("job submit report null --id recent")
	s.must(s.node.Kill())
	output := commandLine{T: t}.must("recover", "--data-dir", s.node.DataDir, "--peers", s.node.ID+"="+s.node.Addr, "--yes", "--output", "text")
	const want = `KIND +UNFINISHED +RUNNING\nmail +2 +1\nreport +1 +0\n\nJOB .*\nrunning +mail +true .*\nrecent +report +false .*\nold +mail +false `
	if !regexp.MustCompile(want).MatchString(output) {
		t.Errorf("the output is:\n%s", output)
	}
}

func (s *restoreSite) restoredFromMs(id string) uint64 {
	s.Helper()
	status, err := s.client.CheckFence(s.Context(), id, 1)
	s.must(err)
	return status.RestoredFromMs
}

// A job of the backup finds its lost rows under their old keys. A new or restarted job has other keys.
func TestRecover_OnlyNewAndRestartedJobsLookForLostRows(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	s.submit("chat", "old")
	old, err := s.client.GetProcess(t.Context(), "old")
	s.must(err)
	if ms := s.restoredFromMs("old"); ms != 0 {
		t.Errorf("a cluster that was never restored reports a backup at %d", ms)
	}
	s.must(s.node.Kill())
	s.recover("")
	if ms := s.restoredFromMs("old"); ms != 0 {
		t.Errorf("a job of the backup reports a backup at %d", ms)
	}
	s.run("job cancel old")
	s.run("job restart old")
	s.submit("chat", "new")
	for _, id := range []string{"old", "new"} {
		if ms := s.restoredFromMs(id); ms < old.CreatedAtMs {
			t.Errorf("job %s reports a backup at %d, want at least %d", id, ms, old.CreatedAtMs)
		}
	}
}

func TestRecover_HoldsASuccessor(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	var job work.Job
	for _, message := range []string{"first", "unread"} {
		var err error
		job, err = work.SignalOrSubmit(t.Context(), s.client, "chat", "user", nil, "message", message)
		s.must(err)
	}
	s.must(s.node.Kill())
	s.recover("")
	s.run("job release --held " + job.ID)
	claim := s.dispatches(job.ID)[0]
	output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null")}
	done, err := s.client.CompleteProcess(t.Context(), job.ID, output, claim.Lease.Fence())
	s.must(err)
	s.dispatches()
	s.run("limit resume " + rules.HoldKey)
	s.dispatches(done.Runs.Successor)
}

func TestRestore_AcceptsUploadsAlthoughAllValuesAreLost(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	submit := func(id string) {
		_, err := work.Submit(t.Context(), s.client, "scan", strings.Repeat("x", registry.MaxJSONBytes), work.ID(id))
		s.must(err)
	}
	s.must(s.node.Kill())
	s.node.Use(binary, "--value-store", t.TempDir())
	s.start()
	submit("lost")
	backup := filepath.Join(t.TempDir(), "state.hfs")
	s.run("backup save --output text "+backup, "not included")
	s.must(s.node.Kill(), os.RemoveAll(s.node.DataDir))
	s.node.Use(binary)
	s.recover("--output text --from-backup "+backup, "none of them in")
	submit("new")
}

func TestRecover_AClientThatPollsForALockSeesTheDelay(t *testing.T) {
	t.Parallel()
	s := startRestoreSite(t)
	_, err := s.client.RegisterProcess(t.Context(), rules.LockRegistration("free", ""))
	s.must(err, s.node.Kill())
	s.recover("")
	if lease, err := s.client.GetProcessLease(t.Context(), "free"); err != nil || lease == nil || lease.Owner.OwnerID != "holdfast recover" {
		t.Errorf("a read returns %+v, %v", lease, err)
	}
	if lease, err := s.client.GetProcessLease(registry.WithView(t.Context()), "free"); err != nil || lease != nil {
		t.Errorf("a read with a view returns %+v, %v", lease, err)
	}
	_, err = client.Lock(t.Context(), s.client, "missing", time.Minute, client.WithMaxWait(0))
	if busy, ok := errors.AsType[*client.BusyError](err); !ok || busy.Holder.Owner.OwnerID != "holdfast recover" {
		t.Errorf("a call that tries once returns %v", err)
	}
}
