package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// newDeskWithLostLocks returns two locks whose first holders have expired. host-b now holds lockName.
func newDeskWithLostLocks(t *testing.T) *desk {
	d := newDeskWithLocks(t)
	d.must("lease", "claim", lockName, "--owner", "host-a", "--ttl", "1s")
	d.must("lease", "claim", longerName, "--owner", "host-a", "--ttl", "1s")
	d.nowMs += uint64(time.Minute.Milliseconds())
	d.claim(lockName, "host-b")
	return d
}

func (d *desk) lacks(command string, texts ...string) {
	d.t.Helper()
	output := d.must(strings.Fields(command)...)
	for _, text := range texts {
		if strings.Contains(output, text) {
			d.t.Errorf("%s has %q in\n%s", command, text, output)
		}
	}
}

// smallPages lists one lock on each page.
type smallPages struct{ *desk }

func (s smallPages) ListLocks(ctx context.Context, filter registry.LockFilter, page registry.PageRequest) (registry.Page[registry.LockStatus], error) {
	page.Size = 1
	return s.desk.ListLocks(ctx, filter, page)
}

func TestLockList_Filters(t *testing.T) {
	d := newDeskWithLostLocks(t)
	d.server = smallPages{d}
	d.sees("lock list", lockName+" held host-b 3 0s ago -", longerName+" free - - - -")
	d.sees("lock list --prefix other/", "no locks match")
	d.sees("lock list --prefix other/ --output json", "[]")
	for args, want := range map[string]string{
		"": lockName + " " + longerName, lockName: lockName, "--held": lockName, "--prefix " + longerName: longerName,
	} {
		var names []string
		for _, lock := range decode[[]registry.LockStatus](t, d.must(strings.Fields("lock list --output json "+args)...)) {
			names = append(names, lock.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("lock list %s lists %q, want %q", args, got, want)
		}
	}
}

func TestLock_UsageErrors(t *testing.T) {
	d := newDesk(t)
	for _, verb := range []string{"list", "observe"} {
		for _, args := range [][]string{{""}, {"a", "b"}, {"a", "--prefix", "a"}} {
			if got := d.run(append([]string{"lock", verb}, args...)...); got.code != cmdline.ExitUsage {
				t.Errorf("lock %s %q returned %+v", verb, args, got)
			}
		}
	}
}

func TestLock_UserTextStaysText(t *testing.T) {
	const name, owner = "locks/a\u202eb", "host\u202ec"
	d := newDesk(t)
	d.registerLock(name)
	d.claim(name, owner)
	d.sees("lock list", "locks/a b held host c 1 0s")

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	out, in := io.Pipe()
	d.ctx, d.stdout = ctx, in
	line := make(chan string, 1)
	go func() {
		text, _ := bufio.NewReader(out).ReadString('\n')
		line <- text
		interrupt()
	}()
	d.must("lock", "observe")
	if got := <-line; !strings.HasPrefix(got, "locks/a b is held by host c since ") {
		t.Errorf("lock observe prints %q", got)
	}
}

func TestProcessCommands_ShowALockAsHeldOrFree(t *testing.T) {
	d := newDeskWithLostLocks(t)
	d.sees("process list", lockName+" external held lock - - -", longerName+" external free lock - - -")
	d.lacks("process list", "running", "ERROR")
	d.lacks("process list --output csv", registry.FailureLeaseExpired)
	d.sees("process get "+lockName, "status held lock holder host-b", "last lost lease")
	d.sees("process get "+longerName, "status free lock")
	for _, name := range []string{lockName, longerName} {
		d.lacks("process get "+name, "running", "error", "attempts", "failure", "worker", "retry")
	}
	record := decode[registry.ProcessRecord](t, d.must("process", "get", longerName, "--output", "json"))
	if view := record.View; !record.Lock || !view.Lock || view.Phase != registry.PhaseRunning || view.Failing != "" {
		t.Errorf("the record in JSON is %+v, with the view %+v", record, view)
	}
	d.sees("process cancel --force " + longerName)
	d.sees("process get "+longerName, "status cancelled")
}

// leaseReads records whether each read of a lease has asked for a view.
type leaseReads struct {
	*desk
	withView []bool
}

func (r *leaseReads) GetProcessLease(ctx context.Context, id string) (*registry.ProcessLease, error) {
	r.withView = append(r.withView, registry.OptionsFrom(ctx).View)
	return r.desk.GetProcessLease(ctx, id)
}

// The leader takes any other read of a lease for that of a client that polls, and leaves a gap in the queue.
func TestLeaseReads_AskForViews(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		d := newDeskWithLostLocks(t)
		reads := &leaseReads{desk: d}
		d.server = reads
		commands := []string{"lease get " + lockName, "lease list", "process list", "process get " + lockName, "lock list"}
		if runtime.GOOS == "linux" { // --pid needs /proc
			commands = append(commands, fmt.Sprintf("lease reclaim %s --owner me --ttl 1m --pid %d", longerName, os.Getpid()))
		}
		for _, command := range append(commands, "lease release --force "+lockName) {
			reads.withView = nil
			d.run(strings.Fields(command + " --output " + format)...)
			got := fmt.Sprint(reads.withView)
			if strings.Contains(got, "false") || strings.HasPrefix(command, "lease") && got == "[]" {
				t.Errorf("%s with %s output: its reads ask for a view: %s", command, format, got)
			}
		}
	}
}

func TestLock_OnRealCluster(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)

	if got := s.run("lock", "observe", "--timeout", "200ms", "--addrs", nodetest.FreeAddrs(t, 1)[0]); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "NoLeader") {
		t.Errorf("a wrong address returned %+v", got)
	}

	const timeout = 3 * time.Second
	observer := s.command("lock", "observe", lockName, "--timeout", timeout.String())
	out, err := observer.StdoutPipe()
	s.check(err)
	s.check(observer.Start())
	s.check(out.(*os.File).SetReadDeadline(time.Now().Add(nodetest.Patience)))
	lines := bufio.NewScanner(out)
	awaitHolder := func(holder string) {
		t.Helper()
		if !lines.Scan() {
			t.Fatalf("the observer has not printed the holder %q: %v", holder, lines.Err())
		}
		if lock := decode[registry.LockStatus](t, lines.Text()); lock.Name != lockName || lock.Holder != holder {
			t.Fatalf("the observer prints %s, want the holder %q", lines.Text(), holder)
		}
	}
	awaitHolder("")
	first, err := client.Lock(t.Context(), s.client, lockName, time.Hour, client.WithOwnerName("host-a"))
	s.check(err)
	awaitHolder("host-a")

	var waiting sync.WaitGroup
	waiting.Go(func() {
		// This lease expires after the observer's timeout.
		request := registry.LockRequest{
			Name: lockName, Owner: registry.LeaseOwnerIdentity{OwnerID: "host-b", IncarnationID: "1"},
			TTLMs: uint64(timeout.Milliseconds()), WaitMs: registry.MaxLockWaitMs, KeepPlace: true,
		}
		for t.Context().Err() == nil {
			outcome, _ := s.client.AcquireLock(t.Context(), request)
			if outcome.Acquired != nil {
				return
			}
			request.Place = outcome.Place
		}
	})
	t.Cleanup(waiting.Wait)
	nodetest.Eventually(t, "the waiter is listed", func() error {
		if text := s.must("lock", "list", "--output", "text"); !strings.HasSuffix(text, "ago  host-b\n") {
			return fmt.Errorf("the list is %q", text)
		}
		return nil
	})
	s.check(first.Release(t.Context()))
	awaitHolder("host-b")
	awaitHolder("")

	s.check(observer.Process.Signal(os.Interrupt))
	s.check(observer.Wait())
}
