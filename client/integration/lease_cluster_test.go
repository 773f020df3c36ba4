// These tests of package client need a real node. They have a directory of their own, because
// `go mod tidy` in a user's module loads the tests of every package that it imports.
package integration_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// workerEnv makes this test binary the worker of TestAPausedWorkerWritesNothing;
// it holds the addresses of the cluster.
const workerEnv = "HOLDFAST_TEST_PAUSED_WORKER"

func TestMain(m *testing.M) {
	if addrs := os.Getenv(workerEnv); addrs != "" {
		if err := pausedWorker(strings.Split(addrs, ","), os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(paralleltest.Main(m))
}

// clusterOf starts three nodes with a process called p.
func clusterOf(t *testing.T) (*nodetest.Cluster, *client.Client) {
	t.Helper()
	nodes := nodetest.Start(t, 3, nil)
	c := dial(t, nodes)
	input := registry.ProcessInput{Kind: registry.InputExternal}
	_, err := c.RegisterProcess(t.Context(), registry.ProcessRegistration{
		ID: "p", Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.Rerunnable, Fencing: registry.FencingRequired,
		EventTypes: []registry.ProcessEventType{{Name: "note", PayloadSchema: registry.JSON(`{}`)}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return nodes, c
}

func dial(t testing.TB, nodes *nodetest.Cluster) *client.Client {
	t.Helper()
	c, err := client.Dial(nodes.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// awaitRenewals waits until a lease ends this much later than it did.
func awaitRenewals(t *testing.T, l *client.Lease, later time.Duration) {
	t.Helper()
	until := l.Lease().ExpiresAtMs + uint64(later.Milliseconds())
	for deadline := time.Now().Add(nodetest.Patience); l.Lease().ExpiresAtMs < until; time.Sleep(time.Millisecond) {
		if err := l.Err(); err != nil {
			t.Fatal(err)
		}
		if time.Now().After(deadline) {
			t.Fatal("it is not renewed any more")
		}
	}
}

func note(ctx context.Context, l *client.Lease) error {
	_, err := l.AppendEvent(ctx, registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`"by the handle"`)})
	return err
}

func events(t *testing.T, c *client.Client) int {
	t.Helper()
	count := 0
	for _, err := range c.AllEvents(t.Context(), "p", 0) {
		if err != nil {
			t.Fatal(err)
		}
		count++
	}
	return count
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestALeaseOnACluster(t *testing.T) {
	t.Parallel()
	nodes, c := clusterOf(t)
	me, other := client.LocalOwner("me"), client.LocalOwner("other")

	// The lease is renewed, and keeps others out.
	const ttl, renewEvery = 30 * time.Second, 50 * time.Millisecond
	lease, err := c.Claim(t.Context(), "p", me, ttl, client.WithRenewInterval(renewEvery))
	check(t, err)
	mine := lease.Lease()
	awaitRenewals(t, lease, 6*renewEvery)
	renewed := lease.Lease()
	var busy *client.BusyError
	if _, err := c.Claim(t.Context(), "p", other, ttl); !errors.As(err, &busy) || busy.Holder.FencingToken != mine.FencingToken {
		t.Fatalf("a claim of a lease that is kept: %v", err)
	}
	if busy.Holder.ExpiresAtMs < renewed.ExpiresAtMs {
		t.Errorf("the stored lease expires at %d, but was renewed until %d", busy.Holder.ExpiresAtMs, renewed.ExpiresAtMs)
	}
	status, err := c.CheckFence(t.Context(), "p", mine.FencingToken)
	check(t, err)
	if !status.Current || !status.Live || status.LeaseTimeLeftMs == 0 || status.LeaseTimeLeftMs > uint64(ttl.Milliseconds()) {
		t.Errorf("%+v", status)
	}
	record, err := lease.RecordFirstStarted(t.Context(), 1)
	check(t, err)
	if record.FirstStarted == nil || record.FirstStarted.Owner != me {
		t.Errorf("first started: %+v", record.FirstStarted)
	}
	check(t, note(t.Context(), lease))

	// A program that comes again under the same identity gets the same lease.
	restarted := dial(t, nodes)
	lease.Close()
	again, err := restarted.Claim(t.Context(), "p", me, 30*time.Second)
	check(t, err)
	if got := again.Lease(); got.FencingToken != mine.FencingToken || got.LeaseToken != mine.LeaseToken || got.ClaimedAtMs != mine.ClaimedAtMs {
		t.Fatalf("claimed again: %+v, was %+v", got, mine)
	}
	check(t, note(t.Context(), again))

	// Superseded behind its back, it learns so by its next write, and its
	// release does no harm.
	check(t, c.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: mine.LeaseToken}))
	next, err := c.Claim(t.Context(), "p", other, 30*time.Second)
	check(t, err)
	if err := note(t.Context(), again); !errors.Is(err, registry.ErrFenced) {
		t.Errorf("a superseded write: %v", err)
	}
	if cause := context.Cause(again.Context()); !errors.Is(cause, client.ErrLeaseLost) || !errors.Is(cause, registry.ErrFenced) {
		t.Errorf("it ended by %v", cause)
	}
	check(t, again.Release(t.Context()))
	status, err = restarted.CheckFence(t.Context(), "p", mine.FencingToken)
	check(t, err)
	if status.Current || status.Live || status.FencingToken != next.Lease().FencingToken {
		t.Errorf("of the old token: %+v", status)
	}
	_, err = next.CompleteProcess(t.Context(), registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")})
	check(t, err)
	check(t, next.Release(t.Context()))
	if held, err := c.GetProcessLease(t.Context(), "p"); err != nil || held != nil {
		t.Errorf("after the release: %+v, %v", held, err)
	}
	if n := events(t, c); n != 3 {
		t.Errorf("%d events, and two notes and an end were stored", n)
	}
}

// TestAClaimIsNotLostWithItsCaller ends the context of a claim between the grant
// and its answer.
func TestAClaimIsNotLostWithItsCaller(t *testing.T) {
	t.Parallel()
	nodes, c := clusterOf(t)
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	loseAnswer := func(call context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		err := invoke(call, method, request, answer, conn, options...)
		if claim, ok := answer.(*pb.ClaimProcessLeaseResponse); ok && claim.GetOutcome() != nil && ctx.Err() == nil {
			leave()
			return status.FromContextError(ctx.Err()).Err()
		}
		return err
	}
	leaving, err := client.Dial(nodes.Addrs(), client.WithDialOptions(grpc.WithUnaryInterceptor(loseAnswer)))
	check(t, err)
	defer leaving.Close()
	lease, err := leaving.Claim(ctx, "p", client.LocalOwner("me"), time.Hour)
	check(t, err)
	check(t, lease.Release(ctx))
	if held, err := c.GetProcessLease(t.Context(), "p"); err != nil || held != nil {
		t.Errorf("after its caller has left, there is a lease %+v, %v", held, err)
	}
}

func TestALeaseIsKeptOverAChangeOfLeader(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes, c := clusterOf(t)
	const ttl = 9 * time.Second
	lease, err := c.Claim(t.Context(), "p", client.LocalOwner("me"), ttl)
	check(t, err)
	leader := nodes.AwaitLeader()
	nodes.Stop(leader)
	// Renewed for longer than its TTL, it keeps others out.
	awaitRenewals(t, lease, ttl+time.Second)
	var busy *client.BusyError
	if _, err := c.Claim(t.Context(), "p", client.LocalOwner("other"), ttl); !errors.As(err, &busy) {
		t.Fatalf("a claim of a lease that is kept: %v", err)
	}
	check(t, note(t.Context(), lease))
	if err := lease.Err(); err != nil || lease.Context().Err() != nil {
		t.Errorf("%v, context %v", err, lease.Context().Err())
	}
	check(t, lease.Release(t.Context()))
}

// workerReport is what the worker found when it went on.
type workerReport struct {
	// Write is the code of its first write, through the handle.
	Write registry.Code
	// Lost tells that that was ErrLeaseLost; Definite, that nothing happened.
	Lost, Definite bool
	// Raw is the code of the same write past the handle, under the same fence.
	Raw registry.Code
	// Cause is why the handle's context ended, as far as it did.
	Cause string
	Ended bool
}

// pausedWorker claims p, says so, and writes when it is told to.
func pausedWorker(addrs []string, in io.Reader, out io.Writer) error {
	c, err := client.Dial(addrs, client.WithRetryTimeout(nodetest.Patience))
	if err != nil {
		return err
	}
	defer c.Close()
	ctx := context.Background()
	lease, err := c.Claim(ctx, "p", client.LocalOwner("worker"), time.Second)
	if err != nil {
		return err
	}
	if err := json.NewEncoder(out).Encode(lease.Lease()); err != nil {
		return err
	}
	if _, err := bufio.NewReader(in).ReadString('\n'); err != nil {
		return err
	}

	err = note(ctx, lease)
	report := workerReport{Write: registry.CodeOf(err), Lost: errors.Is(err, client.ErrLeaseLost), Definite: registry.IsDefinite(err)}
	_, err = c.AppendEvent(ctx, "p", registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`"past the handle"`)}, lease.Fence())
	report.Raw = registry.CodeOf(err)
	select {
	case <-lease.Context().Done():
		report.Ended, report.Cause = true, fmt.Sprint(context.Cause(lease.Context()))
	case <-time.After(nodetest.Patience):
	}
	return json.NewEncoder(out).Encode(report)
}
