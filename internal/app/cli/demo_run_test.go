//go:build unix && slow

package cli

import (
	"bufio"
	"bytes"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/demo"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// TestDemo runs the demo as a new user would.
func TestDemo(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	command, temporary := startDemo(t, "--output", "json")
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil || stderr.Len() > 0 {
		t.Fatalf("%v\n%s%s", err, stdout.String(), stderr.String())
	}
	report := decode[demo.Report](t, stdout.String())
	for _, p := range report.Checks {
		if !p.Held || p.Broken != "" {
			t.Errorf("%+v", p)
		}
	}
	if len(report.Checks) != 6 || report.KilledLeader == report.NextLeader || report.NextLeader == "" || report.KilledWorker == "" {
		t.Errorf("%s", stdout.String())
	}
	nothingLeft(t, temporary)
}

// TestDemo_CleansUpWhenInterrupted interrupts the demo while jobs are running.
func TestDemo_CleansUpWhenInterrupted(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	command, temporary := startDemo(t)
	var stderr bytes.Buffer
	command.Stderr = &stderr
	stdout, err := command.StdoutPipe()
	if err == nil {
		err = localcluster.Spawn(command)
	}
	if err != nil {
		t.Fatal(err)
	}
	var addrs []string
	stopped := false
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if _, text, found := strings.Cut(lines.Text(), "as separate processes: "); found {
			addrs = strings.Split(text, ",")
		}
		if !stopped && strings.Contains(lines.Text(), " sent email-") {
			stopped = true
			if err := command.Process.Signal(syscall.SIGINT); err != nil {
				t.Fatal(err)
			}
		}
	}
	_ = command.Wait()
	if code := command.ProcessState.ExitCode(); code != cmdline.ExitError || !stopped || !strings.Contains(stderr.String(), "the demo was interrupted") {
		t.Errorf("exit code %d, stderr %s", code, stderr.String())
	}
	nothingLeft(t, temporary)
	for _, addr := range addrs {
		if c, err := net.Dial("tcp", addr); err == nil {
			c.Close()
			t.Errorf("%s still answers", addr)
		}
	}
	if len(addrs) != demo.Nodes {
		t.Errorf("the demo named the nodes %v", addrs)
	}
}
