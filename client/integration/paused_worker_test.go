//go:build unix

package integration_test

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestAPausedWorkerWritesNothing stops a real process for longer than its lease.
// It goes on only when another owner has the process.
// Covers G7.
func TestAPausedWorkerWritesNothing(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes, c := clusterOf(t)
	worker := exec.Command(os.Args[0])
	worker.Env = append(os.Environ(), workerEnv+"="+strings.Join(nodes.Addrs(), ","))
	worker.Stderr = os.Stderr
	in, err := worker.StdinPipe()
	check(t, err)
	out, err := worker.StdoutPipe()
	check(t, err)
	check(t, worker.Start())
	t.Cleanup(func() {
		_ = worker.Process.Kill()
		_ = worker.Wait()
	})
	answers := json.NewDecoder(out)
	var held registry.ProcessLease
	check(t, answers.Decode(&held))

	check(t, worker.Process.Signal(syscall.SIGSTOP))
	var next *client.Lease
	for deadline := time.Now().Add(nodetest.Patience); next == nil; time.Sleep(20 * time.Millisecond) {
		next, err = c.Claim(t.Context(), "p", client.LocalOwner("next"), 30*time.Second)
		var busy *client.BusyError
		if err != nil && !errors.As(err, &busy) {
			t.Fatal(err)
		}
		if time.Now().After(deadline) {
			t.Fatal("the lease of a process that stands still does not end")
		}
	}
	_, err = io.WriteString(in, "go on\n")
	check(t, err)
	check(t, worker.Process.Signal(syscall.SIGCONT))

	var report workerReport
	check(t, answers.Decode(&report))
	if report.Write != registry.CodeLeaseExpired || !report.Lost || !report.Definite {
		t.Errorf("its first write was not refused on the spot: %+v", report)
	}
	if report.Raw != registry.CodeFenced {
		t.Errorf("its write past the handle was not fenced: %+v", report)
	}
	if !report.Ended {
		t.Error("its context goes on")
	}
	if n := events(t, c); n != 0 {
		t.Errorf("%d events were stored", n)
	}
	if token := next.Lease().FencingToken; token <= held.FencingToken {
		t.Errorf("fencing token %d follows %d", token, held.FencingToken)
	}
	check(t, note(t.Context(), next))
	check(t, next.Release(t.Context()))
}
