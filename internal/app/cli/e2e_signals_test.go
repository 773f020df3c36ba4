//go:build unix

package cli

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestFailover_LeasesSurvive kills the leader under a held lease.
func TestFailover_LeasesSurvive(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 3)
	s.register("p")
	code, first, err := s.claim("p", "a", "--incarnation", "a1", "--ttl", "5m")
	s.check(err)
	if code != cmdline.ExitOK {
		t.Fatalf("the first claim: exit code %d", code)
	}
	underFirst := []string{"--lease-token", first.LeaseToken, "--fencing-token", ui.Number(first.FencingToken)}
	s.must(append([]string{"event", "append", "p", "--type", "progress", "--payload", `{"step":1}`}, underFirst...)...)

	leader, err := s.cluster.Leader(t.Context())
	s.check(err)
	s.check(s.cluster.Node(leader).Kill())

	var holder registry.ProcessLease
	nodetest.Eventually(t, "the new leader answers a claim", func() (err error) {
		code, holder, err = s.claim("p", "b", "--ttl", "5m")
		return err
	})
	if code != cmdline.ExitBusy || holder.LeaseToken != first.LeaseToken || holder.FencingToken != first.FencingToken || holder.Owner.OwnerID != "a" {
		t.Fatalf("after the leader's death: exit code %d, %+v", code, holder)
	}
	s.must(append([]string{"lease", "renew", "p", "--owner", "a", "--incarnation", "a1", "--ttl", "5m"}, underFirst...)...)
	s.must(append([]string{"event", "append", "p", "--type", "progress", "--payload", `{"step":2}`}, underFirst...)...)

	s.must("lease", "release", "p", "--lease-token", first.LeaseToken)
	code, second, err := s.claim("p", "b", "--ttl", "5m")
	s.check(err)
	if code != cmdline.ExitOK || second.FencingToken <= first.FencingToken {
		t.Fatalf("after the release: exit code %d, fencing token %d after %d", code, second.FencingToken, first.FencingToken)
	}

	record, events := s.must("process", "get", "p"), s.must("event", "list", "p")
	s.refusedAsFenced(second.FencingToken, append([]string{"event", "append", "p", "--type", "progress", "--payload", `{"step":3}`}, underFirst...)...)
	s.refusedAsFenced(second.FencingToken, append([]string{"process", "complete", "p", "--result", `{"type":"success","value":1}`}, underFirst...)...)
	if got := s.must("process", "get", "p"); got != record {
		t.Errorf("the old owner changed the record\nfrom %s\nto   %s", record, got)
	}
	if got := s.must("event", "list", "p"); got != events || len(decode[[]registry.ProcessEvent](t, events)) != 2 {
		t.Errorf("the old owner changed the events\nfrom %s\nto   %s", events, got)
	}

	restarted := s.cluster.Node(leader)
	s.check(restarted.Start())
	s.check(restarted.AwaitReady(t.Context()))
	report := s.verify()
	caughtUp := slices.ContainsFunc(report.State.Members, func(m registry.MemberState) bool { return m.ID == restarted.ID && m.Hash != "" })
	if !report.State.Agree || len(report.State.Members) != s.cluster.Len() || !caughtUp {
		t.Errorf("after the restart: %+v", report.State)
	}
	// What it holds is there without the others too.
	alone, err := client.Dial([]string{restarted.Addr})
	s.check(err)
	defer alone.Close()
	stored, err := alone.GetProcess(registry.WithReadLevel(registry.WithView(t.Context()), registry.Stale), "p")
	s.check(err)
	if ui.JSON(stored)+"\n" != record {
		t.Errorf("the restarted node has %s\nnot %s", ui.JSON(stored), record)
	}
	for i := range s.cluster.Len() {
		s.check(s.cluster.Node(i).Stop())
	}
}

// TestDev_EndToEnd starts dev as a user does, runs every command that it
// proposes, and stops it with Ctrl-C.
func TestDev_EndToEnd(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	base, err := localcluster.FreePorts(1, 2, httpPortOffset, httpPortOffset+1, httpPortOffset+2)
	if err != nil {
		t.Fatal(err)
	}
	temporary := t.TempDir()
	var stderr bytes.Buffer
	dev := exec.Command(binary, "dev", "--base-port", fmt.Sprint(base))
	dev.Env = append(os.Environ(), "TMPDIR="+temporary)
	dev.Stderr = &stderr
	stdout, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := localcluster.Spawn(dev); err != nil {
		t.Fatal(err)
	}
	ended := false
	t.Cleanup(func() {
		if !ended {
			dev.Process.Kill()
			dev.Wait()
		}
	})

	written := make(chan string)
	go func() {
		defer close(written)
		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			written <- scanner.Text()
		}
	}()
	deadline := time.NewTimer(nodetest.Patience)
	defer deadline.Stop()
	next := func() (line string, ok bool) {
		select {
		case line, ok = <-written:
			return line, ok
		case <-deadline.C:
			t.Fatalf("dev wrote nothing more; stderr:\n%s", stderr.String())
			return "", false
		}
	}
	line, _ := next()
	if want := fmt.Sprintf("ready: 127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d", base, base+1, base+2); line != want {
		t.Fatalf("the first line is %q, not %q", line, want)
	}
	commands, shown := 0, false
	for !strings.HasPrefix(line, "Ctrl-C") {
		var ok bool
		if line, ok = next(); !ok {
			t.Fatalf("dev ended; stderr:\n%s", stderr.String())
		}
		if _, address, ok := strings.Cut(line, "Web console: "); ok {
			if answer, err := http.Get(address); err != nil || answer.StatusCode != http.StatusOK {
				t.Errorf("the console at %s: %v, %v", address, answer, err)
			}
			shown = true
		}
		if command, ok := strings.CutPrefix(line, "  "); ok {
			commands++
			if strings.Contains(command, " worker run ") {
				worker := exec.Command("sh", "-c", "exec "+command)
				if err := localcluster.Spawn(worker); err != nil {
					t.Fatal(err)
				}
				defer func() { _, _ = worker.Process.Kill(), worker.Wait() }()
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
			defer cancel()
			if output, err := exec.CommandContext(ctx, "sh", "-c", "exec "+command).CombinedOutput(); err != nil {
				t.Errorf("%s: %v\n%s", command, err, output)
			}
		}
	}
	if commands < 5 || !shown {
		t.Errorf("dev proposes %d commands only, and the console: %v", commands, shown)
	}

	if err := dev.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	for open := true; open; {
		_, open = next()
	}
	if err := dev.Wait(); err != nil {
		t.Errorf("after Ctrl-C: %v\n%s", err, stderr.String())
	}
	ended = true
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("left in the temporary folder: %v, %v", left, err)
	}
}
