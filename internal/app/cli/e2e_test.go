package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// site is a cluster of real processes, and the program that talks to it.
type site struct {
	t       *testing.T
	cluster *localcluster.Cluster
	client  *client.Client
	// env are further variables for the program.
	env []string
	// inherited are open files that lease hold gets, from file 3 on.
	inherited []*os.File
}

func newSite(t *testing.T, nodes int, change ...func(*localcluster.Options)) *site {
	t.Helper()
	options := localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: nodes, Args: nodetest.FastFlags}
	for _, change := range change {
		change(&options)
	}
	cluster, err := localcluster.NewCluster(options)
	if err != nil {
		t.Fatal(err)
	}
	s := &site{t: t, cluster: cluster}
	t.Cleanup(func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			for i := range cluster.Len() {
				log, _ := os.ReadFile(cluster.Node(i).DataDir + ".log")
				t.Logf("log of %s:\n%s", cluster.Node(i).ID, log)
			}
		}
	})
	if s.client, err = client.Dial(cluster.Addrs(), client.WithAttemptTimeout(2*time.Second), cluster.Credentials()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.client.Close() })
	s.check(cluster.Start())
	s.check(cluster.AwaitReady(t.Context()))
	return s
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// run runs the program with JSON output, as a process of its own.
func (s *site) run(args ...string) outcome {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	command := s.command(args...)
	command.Stdout, command.Stderr = &stdout, &stderr
	err := command.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		s.t.Fatal(err)
	}
	return outcome{command.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// command is a call of the program with JSON output.
func (s *site) command(args ...string) *exec.Cmd {
	command := exec.CommandContext(s.t.Context(), binary, args...)
	command.Env = append(os.Environ(), "HOLDFAST_ADDRS="+strings.Join(s.cluster.Addrs(), ","), "HOLDFAST_OUTPUT=json")
	command.Env = append(command.Env, s.env...)
	return command
}

func (s *site) must(args ...string) string {
	s.t.Helper()
	got := s.run(args...)
	if got.code != cmdline.ExitOK {
		s.t.Fatalf("holdfast %v: exit code %d\n%s%s", args, got.code, got.stdout, got.stderr)
	}
	return got.stdout
}

func (s *site) register(id string) {
	s.t.Helper()
	s.must("process", "register", "--id", id, "--disposition", "rerunnable", "--input", `{"type":"external"}`, "--event-type", "progress")
}

// claim runs lease claim and returns the exit code with the lease: the owner's
// own, or the holder's.
func (s *site) claim(id, owner string, more ...string) (int, registry.ProcessLease, error) {
	s.t.Helper()
	got := s.run(append([]string{"lease", "claim", id, "--owner", owner}, more...)...)
	if got.code != cmdline.ExitOK && got.code != cmdline.ExitBusy {
		return got.code, registry.ProcessLease{}, fmt.Errorf("exit code %d: %s", got.code, got.stderr)
	}
	answer := decode[registry.ProcessLeaseClaimOutcome](s.t, got.stdout)
	if (answer.Acquired != nil) != (got.code == cmdline.ExitOK) {
		s.t.Fatalf("exit code %d with %s", got.code, got.stdout)
	}
	if answer.Acquired != nil {
		return got.code, *answer.Acquired, nil
	}
	return got.code, *answer.Busy, nil
}

// verify waits until all members answer with the hash of one and the same
// state, as cluster status --verify shows it.
func (s *site) verify() clusterReport {
	s.t.Helper()
	var report clusterReport
	nodetest.Eventually(s.t, "the replicas agree", func() error {
		got := s.run("cluster", "status", "--verify")
		if got.code != cmdline.ExitOK {
			return fmt.Errorf("exit code %d: %s", got.code, got.stderr)
		}
		report = decode[clusterReport](s.t, got.stdout)
		return nil
	})
	return report
}

// refusedAsFenced checks that a command is refused with the current fencing
// token.
func (s *site) refusedAsFenced(current uint64, args ...string) {
	s.t.Helper()
	got := s.run(args...)
	if got.code != cmdline.ExitError {
		s.t.Fatalf("holdfast %v: exit code %d, %s%s", args, got.code, got.stdout, got.stderr)
	}
	object := decode[registry.ErrorJSON](s.t, got.stderr)
	if object.Code != "Fenced" || !object.Definite || object.FencingToken == nil || *object.FencingToken != current {
		s.t.Errorf("holdfast %v: %s", args, got.stderr)
	}
}

// TestOutage_LeasesSurvive stops all nodes for longer than a lease has
// left. Lease time does not run then: at most two seconds of the pause count.
// After the pause three nodes may or may not choose a leader again, and only
// without a takeover does any of the pause count; one node never has to.
func TestOutage_LeasesSurvive(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	const pause = 10 * time.Second
	paralleltest.Await(t)
	three, one := newSite(t, 3), newSite(t, 1)
	leases := []*pausedLease{three.pauseUnderLease(), one.pauseUnderLease()}
	time.Sleep(pause)
	for _, l := range leases {
		l.resume()
		l.awaitEnd()
	}
}

// pausedLease is a lease of three seconds whose cluster stands still.
type pausedLease struct {
	*site
	first *registry.ProcessLease
	// startedMs and endMs are in lease time.
	startedMs, endMs uint64
	// awake is how long the cluster has run since the claim, before the pause
	// and then after resumed.
	awake   time.Duration
	resumed time.Time
}

func single(owner string) registry.LeaseOwnerIdentity {
	return registry.LeaseOwnerIdentity{OwnerID: owner, IncarnationID: owner}
}

const pausedTTLMs = 3_000

func (s *site) pauseUnderLease() *pausedLease {
	s.t.Helper()
	s.register("p")
	var answer registry.AnswerInfo
	began := time.Now() // lease time runs from the claim's timestamp, not from its response
	claimed, err := s.client.ClaimProcessLease(registry.WithAnswerInfo(s.t.Context(), &answer), "p", single("a"), pausedTTLMs)
	s.check(err)
	if claimed.Acquired == nil {
		s.t.Fatal("the first claim was not granted")
	}
	l := &pausedLease{site: s, first: claimed.Acquired, startedMs: answer.LeaseTimeMs}
	// The clock has kept step with lease time so far.
	l.endMs = l.startedMs + l.first.ExpiresAtMs - answer.ClockMs
	for i := range s.cluster.Len() {
		s.check(s.cluster.Node(i).Pause())
	}
	l.awake = time.Since(began)
	return l
}

func (l *pausedLease) resume() {
	l.t.Helper()
	// A leader can write its overdue tick before Resume returns. That entry counts two seconds of
	// the pause, and all time after it counts in full.
	l.resumed = time.Now()
	for i := range l.cluster.Len() {
		l.check(l.cluster.Node(i).Resume())
	}
}

// awaitEnd claims until it is granted. Claims are log entries: they move lease
// time, and each says on which side of the end it was.
func (l *pausedLease) awaitEnd() {
	l.t.Helper()
	var answer registry.AnswerInfo
	ctx := registry.WithAnswerInfo(l.t.Context(), &answer)
	var second *registry.ProcessLease
	answers := 0
	nodetest.Eventually(l.t, "the lease ends", func() error {
		outcome, err := l.client.ClaimProcessLease(ctx, "p", single("b"), pausedTTLMs)
		if err != nil {
			return err
		}
		answers++
		if answers == 1 {
			l.checkFirstAnswer(outcome, answer.LeaseTimeMs-l.startedMs)
		}
		if second = outcome.Acquired; second != nil {
			return nil
		}
		if h := outcome.Busy; h.LeaseToken != l.first.LeaseToken || h.FencingToken != l.first.FencingToken || h.Owner.OwnerID != "a" {
			l.t.Fatalf("the holder is %+v", h)
		}
		// Ticks move lease time at least once a second, claims more often.
		if answer.LeaseTimeMs > l.endMs+1_000 {
			l.t.Fatalf("still held at lease time %d, and should have ended at %d", answer.LeaseTimeMs, l.endMs)
		}
		return fmt.Errorf("held at lease time %d, until %d", answer.LeaseTimeMs, l.endMs)
	})
	if answer.LeaseTimeMs < l.endMs {
		l.t.Errorf("it ended at lease time %d already, %d ms too soon", answer.LeaseTimeMs, l.endMs-answer.LeaseTimeMs)
	}
	if second.FencingToken <= l.first.FencingToken {
		l.t.Errorf("fencing token %d follows %d", second.FencingToken, l.first.FencingToken)
	}
	lease, err := l.client.GetProcessLease(ctx, "p")
	l.check(err)
	if lease == nil || lease.LeaseToken != second.LeaseToken {
		l.t.Errorf("the lease is %+v afterwards", lease)
	}
}

// checkFirstAnswer judges the first claim after the pause.
func (l *pausedLease) checkFirstAnswer(outcome registry.ProcessLeaseClaimOutcome, passedMs uint64) {
	l.t.Helper()
	const mostCountedMs = 2_000
	l.awake += time.Since(l.resumed)
	l.t.Logf("nodes: %d; %d ms of lease time passed in %v and a pause", l.cluster.Len(), passedMs, l.awake)
	if outcome.Busy == nil {
		l.t.Fatal("the lease did not outlive the pause")
	}
	if passedMs > mostCountedMs+uint64(l.awake.Milliseconds())+1 {
		l.t.Fatalf("that is more than %d ms and the time that the cluster ran", mostCountedMs)
	}
}
