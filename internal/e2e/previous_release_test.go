//go:build unix && slow

package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestPreviousRelease_RollingUpgrade runs on the data directories that the release has left. Nodes of both
// versions lead, and one is rolled back. The cluster keeps the release's format until the last released node is upgraded.
// Covers G11.
func TestPreviousRelease_RollingUpgrade(t *testing.T) {
	t.Parallel()
	r := release.Newest()
	_, released := buildRelease(t, r)
	files, known := openRelease(t, r)
	c := releasedCluster(t, files, known)
	startNodes(t, released, c.Node(1), c.Node(2))
	startNodes(t, binary, c.Node(0))
	worker, operator := dialWorker(t, c, &known), dialNodes(t, c, c.Nodes())
	known.await(t, worker)
	lead := func(n *localcluster.Node) {
		t.Helper()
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
		for _, slots := range []uint32{0, 2} {
			if outcome := tryNewLock(t, worker, fmt.Sprintf("locks/%s/%d", n.ID, slots), "first", slots); outcome.Acquired == nil {
				t.Errorf("a lock under %s: %+v", n.ID, outcome)
			}
		}
		awaitSameState(t, c)
	}
	for _, n := range c.Nodes() {
		lead(n)
	}
	awaitFormat(t, c, r.Format)

	// The release opens what today's node has stored.
	for _, program := range []string{released, binary} {
		noError(t, c.Node(0).Stop())
		startNodes(t, program, c.Node(0))
		lead(c.Node(0))
	}
	for _, n := range c.Nodes()[1:] {
		noError(t, n.Stop())
		startNodes(t, binary, n)
	}
	lead(c.Node(2))
	awaitFormat(t, c, fsm.NewestFormat)
	for _, n := range c.Nodes() {
		name := "locks/" + n.ID + "/0"
		if record, err := worker.GetProcess(t.Context(), name); !record.Lock {
			t.Errorf("%s was not migrated: %v", name, err)
		}
		if outcome := tryNewLock(t, worker, name, "second", 2); outcome.Acquired != nil {
			t.Errorf("a slot was granted beside the holder of %s", name)
		}
	}
	awaitSameState(t, c)
}

func tryNewLock(t *testing.T, c *client.Client, name, ownerID string, slots uint32) registry.LockOutcome {
	t.Helper()
	owner := registry.LeaseOwnerIdentity{OwnerID: ownerID, IncarnationID: "1"}
	outcome, err := c.AcquireLock(t.Context(), registry.LockRequest{Name: name, Owner: owner, TTLMs: 600_000, Register: true, Slots: slots})
	noError(t, err)
	return outcome
}

// submitOrder leaves the job "order", which was restarted, and has a failing step and a warning.
func submitOrder(t *testing.T, c *client.Client) {
	t.Helper()
	ctx := t.Context()
	submitJob(t, c, "order", "order")
	_, err := c.AppendEvent(ctx, "order", registry.CancelRequest("order", nil), nil)
	noError(t, err)
	_, err = c.ContinueProcess(ctx, "order", registry.Continuation{Restart: true})
	noError(t, err)
	for _, entry := range []journal.Entry{
		{Kind: journal.KindResult, Path: "reserve", Value: registry.JSON(`["<b>",18446744073709551615]`)},
		{Kind: journal.KindRetry, Path: "charge", N: 1, Attempts: 1, Error: &journal.Error{Code: "down", Message: "no route"}},
		{Kind: journal.KindWarning, Error: &journal.Error{Message: "unused steps"}},
	} {
		request, err := entry.Request()
		noError(t, err)
		_, err = c.AppendEvent(ctx, "order", request, nil)
		noError(t, err)
	}
}

func TestPreviousRelease_CLIWorksWithTodaysNode(t *testing.T) {
	t.Parallel()
	r := release.Newest()
	_, released := buildRelease(t, r)
	n := startOneNode(t, binary, fsm.NewestFormat)
	submitOrder(t, n.Client)
	record, err := n.GetProcess(t.Context(), "order")
	if err != nil || record.Runs.FailingSteps == nil || record.Runs.Warnings == nil || record.PastLives[0].Epoch == 0 {
		t.Fatalf("the record lacks failing steps, warnings or an epoch: %+v, %v", record, err)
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
	inspect := func(binary, file string) backupReport {
		return parseBackupReport(t, n.must(t, binary, "backup", "inspect", file, "--output", "json"))
	}
	if want, old, today := inspect(binary, plain), inspect(released, wrapped), inspect(binary, wrapped); old != want || today != want || want.Events == 0 {
		t.Errorf("the backup has %+v, the released CLI reports %+v, and today's %+v", want, old, today)
	}
	recoverFrom := func(binary string) error {
		_, err := n.run(t, binary, "recover", "--data-dir", filepath.Join(t.TempDir(), "n1"), "--peers", "n1="+n.addr, "--from-backup", wrapped, "--yes", "--force")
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

func TestPreviousRelease_NodeServesTodaysClients(t *testing.T) {
	t.Parallel()
	r := release.Newest()
	_, released := buildRelease(t, r)
	n := startOneNode(t, released, r.Format)
	t.Run("SubmitAll", func(t *testing.T) { checkSubmitAll(t, n.Client) })
	t.Run("CLI", func(t *testing.T) { checkTodaysCLI(t, n, released) })
	t.Run("steps", func(t *testing.T) { runNamedSteps(t, n.Client) })
	t.Run("workers", func(t *testing.T) { checkWorkersWait(t, n) })
}

func checkSubmitAll(t *testing.T, c *client.Client) {
	list := make([]work.Submission, 150)
	for i := range list {
		list[i] = work.Submission{Kind: "job", Input: i}
	}
	jobs, err := work.SubmitAll(t.Context(), c, list)
	noError(t, err)
	for i, job := range jobs {
		if string(job.Input) != fmt.Sprint(i) {
			t.Errorf("job %d has the input %s", i, job.Input)
		}
	}
	if counts, err := c.WorkCounts(t.Context()); err != nil || len(counts) != 1 || counts[0].Ready != 150 {
		t.Errorf("the counts are %+v, %v", counts, err)
	}
}

func checkTodaysCLI(t *testing.T, n oneNode, released string) {
	submitOrder(t, n.Client)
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

	n.must(t, binary, "process", "prune", "--older-than", "1h", "--yes")
	n.must(t, binary, "retention", "set", "--completed", "archived")
	n.must(t, binary, "retention", "set", "--completed", "24h", "--when-full-after", "1h")
}

// The released worker runs alone, then none, then today's, then both, and in the end today's alone.
func TestPreviousRelease_WorkersShareASchedule(t *testing.T) {
	t.Parallel()
	source, _ := buildRelease(t, release.Newest())
	released, today := buildWorker(t, source, "scheduled"), buildWorker(t, ".", "scheduled")
	n := startOneNode(t, binary, fsm.NewestFormat)

	stopReleased := startWorker(t, released, "released", n.addr)
	awaitTick(t, n.Client, time.Now())
	if _, err := n.run(t, binary, "schedule", "remove", "tick"); err == nil || !strings.Contains(err.Error(), "workers declare") {
		t.Errorf("removing a schedule that the released worker declares: %v", err)
	}
	ran := stopReleased()
	time.Sleep(1100 * time.Millisecond) // a run becomes due without a worker

	stopToday := startWorker(t, today, "today", n.addr)
	awaitTick(t, n.Client, time.Now())
	stopReleased = startWorker(t, released, "released", n.addr)
	awaitTick(t, n.Client, time.Now().Add(2*time.Second))
	ran += stopReleased()
	ticks := awaitTick(t, n.Client, time.Now())
	checkEachTickRanOnce(t, ticks, ran+stopToday())
	for _, job := range ticks {
		if int64(job.CreatedAtMs) < timeOfTick(job).UnixMilli() {
			t.Errorf("%s was submitted ahead of its time, at %d", job.ID, job.CreatedAtMs)
		}
	}
}

func TestPreviousRelease_AnswersAQuestion(t *testing.T) {
	t.Parallel()
	source, _ := buildRelease(t, release.V0_7)
	released := buildWorker(t, source, "journals")
	n := startOneNode(t, binary, fsm.NewestFormat)
	answerAQuestion(t, n.Client, n.addr, released)
}

// answerAQuestion lets the Answer of a released binary answer a Question, at the top level and in a
// scope.
func answerAQuestion(t *testing.T, c *client.Client, addr, released string) {
	const id = "question"
	numbers := make(chan uint64, 2)
	runHandler(t, c, id, func(ctx context.Context, run *work.Run, _ any) (answers []string, err error) {
		for _, ctx := range []context.Context{ctx, work.Scope(ctx, "second opinion")} {
			answer, err := work.Question[string](ctx, run, "approve", time.Hour, func(_ context.Context, number uint64) error {
				numbers <- number
				return nil
			}).Await(ctx)
			if err != nil {
				return nil, err
			}
			answers = append(answers, answer)
		}
		return answers, nil
	})
	want := []string{"yes", "no"}
	for _, answer := range want {
		select {
		case number := <-numbers:
			awaitSuspension(t, c, id)
			if output, err := exec.CommandContext(t.Context(), released, "answer", addr, id, fmt.Sprint(number), answer).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, output)
			}
		case <-time.After(nodetest.Patience):
			t.Fatal("the question was not sent")
		}
	}
	if got := awaitResult[[]string](t, c, id); !slices.Equal(got, want) || len(numbers) > 0 {
		t.Errorf("got the answers %q and %d more questions, want %q and none", got, len(numbers), want)
	}
}

// runNamedSteps runs a workflow with a retry, a recorded failure and a timer, and replays it.
func runNamedSteps(t *testing.T, c *client.Client) {
	const id = "named-steps"
	var mu sync.Mutex
	keys := make(map[string][]string) // the idempotency key of each run, by step
	ran := func(ctx context.Context, step string) (times int) {
		mu.Lock()
		defer mu.Unlock()
		keys[step] = append(keys[step], work.IdempotencyKey(ctx))
		return len(keys[step])
	}
	workflow := func(ctx context.Context, run *work.Run, _ any) (string, error) {
		_, err := work.Do(ctx, run, "card", func(ctx context.Context) (string, error) {
			ran(ctx, "card")
			return "", work.Fail("declined", errors.New("no funds"))
		})
		declined, ok := errors.AsType[*work.StepError](err)
		if !ok {
			return "", err
		}
		receipt, err := work.Do(ctx, run, "wallet", func(ctx context.Context) (string, error) {
			if ran(ctx, "wallet") == 1 {
				return "", errors.New("unavailable")
			}
			return "receipt", nil
		}, work.StepBackoff(time.Millisecond, time.Millisecond))
		if err != nil {
			return "", err
		}
		if _, err := work.Timer(ctx, run, "pause", 300*time.Millisecond).Await(ctx); err != nil {
			return "", err
		}
		// A slow worker may find the timer due already, so only this wait guarantees a replay.
		_, err = work.OnSignal[bool](ctx, run, "shipped").Await(ctx)
		return declined.Code + ", " + declined.Message + ", " + receipt, err
	}
	submitJob(t, c, id, id)
	runWorker(t, c, func(w *work.Worker) { work.HandleWorkflow(w, id, workflow) }, work.WithDrainTimeout(0))
	awaitSuspension(t, c, id)
	noError(t, work.Signal(t.Context(), c, id, "shipped", true))
	if got, want := awaitResult[string](t, c, id), "declined, no funds, receipt"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	mu.Lock()
	defer mu.Unlock()
	if card, wallet := keys["card"], keys["wallet"]; len(card) != 1 || len(wallet) != 2 || wallet[0] != wallet[1] || card[0] == wallet[0] {
		t.Errorf("the steps ran with the keys %v, want card once, and wallet twice with a key of its own", keys)
	}
}

// runHandler submits a job whose kind is its ID, and runs a worker for it until the test ends.
func runHandler[Out any](t *testing.T, c *client.Client, id string, handler func(context.Context, *work.Run, any) (Out, error)) {
	t.Helper()
	_, err := work.Submit(t.Context(), c, id, nil, work.ID(id))
	noError(t, err)
	runWorker(t, c, func(w *work.Worker) { work.Handle(w, id, handler) }, work.WithDrainTimeout(0))
}
