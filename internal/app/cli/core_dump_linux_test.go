//go:build slow

package cli

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// allowSmallCores is a script that allows truncated core files if it may, and then runs its arguments.
const allowSmallCores = `ulimit -S -c 64 2>/dev/null; exec "$@"`

// dumpsCore crashes a command that waits for a silent node, and reports whether it has dumped core.
func dumpsCore(t *testing.T, traceback string) bool {
	node, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	command := exec.Command("sh", "-c", allowSmallCores, "sh", binary, "cluster", "check")
	command.Env = []string{"HOLDFAST_ADDRS=" + node.Addr().String(), "HOLDFAST_TIMEOUT=1h", "GOTRACEBACK=" + traceback}
	command.Dir = t.TempDir()
	if err := localcluster.Spawn(command); err != nil {
		t.Fatal(err)
	}
	_ = node.SetDeadline(time.Now().Add(nodetest.Patience))
	if conn, err := node.Accept(); err != nil {
		t.Error(err)
	} else {
		defer conn.Close()
	}
	_ = command.Process.Signal(syscall.SIGQUIT)
	_ = command.Wait()
	return command.ProcessState.Sys().(syscall.WaitStatus).CoreDump()
}

func TestCrash_DumpsCoreOnlyOnRequest(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	if dumpsCore(t, "") {
		t.Error("a crash has dumped core")
	}
	// With another pattern, the dump would leave the test's directory.
	pattern, _ := os.ReadFile("/proc/sys/kernel/core_pattern")
	var limit syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_CORE, &limit)
	if strings.HasPrefix(string(pattern), "core") && limit.Max >= 64<<10 && !dumpsCore(t, "crash") {
		t.Error("GOTRACEBACK=crash has dumped no core")
	}
}

func TestCrash_SupervisedCommandKeepsItsCoreLimit(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	s.register("held")
	limitUnder := func(supervisor ...string) string {
		command := exec.Command("sh", append(append([]string{"-c", allowSmallCores, "sh"}, supervisor...), "sh", "-c", "ulimit -S -c")...)
		command.Env = s.command().Env
		output, err := command.Output()
		s.check(err)
		return string(output)
	}
	hold := s.command("lease", "hold", "held", "--")
	if got, want := limitUnder(hold.Args...), limitUnder(); got != want {
		t.Errorf("the command has the core limit %q, want %q", got, want)
	}
}
