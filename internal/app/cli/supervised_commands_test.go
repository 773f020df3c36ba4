//go:build linux

package cli

import (
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// supervising runs a test with `lease hold` and with `worker run`. start runs a script under a lease whose
// process has the test's name. setup is a shell command that precedes holdfast.
func supervising(t *testing.T, test func(t *testing.T, start func(setup, script string, flags ...string) *shellWorker)) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	for name, command := range map[string][]string{"hold": {"lease", "hold", "--register"}, "run": {"worker", "run"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, func(setup, script string, flags ...string) *shellWorker {
				s := s.at(t)
				process := s.command(slices.Concat(command, []string{t.Name()}, flags, []string{"--", "bash", "-c", script})...)
				process.Path, process.Args = "/bin/sh", append([]string{"sh", "-c", setup + `; exec "$@"`, "-"}, process.Args...)
				w := s.startInDirectory(t, process)
				if name == "run" {
					w.submit("--id", t.Name())
				}
				return w
			})
		})
	}
}

func TestSupervisor_StoppedSupervisorLosesItsCommand(t *testing.T) {
	slowtest.Mark(t)
	supervising(t, func(t *testing.T, start func(string, string, ...string) *shellWorker) {
		// The command outlives the deadline with which it has started.
		w := start(":", `trap "echo TERM > signal" TERM; sleep 4; echo $$ > pid; while :; do sleep 0.02; done`, "--ttl", "3s")
		w.awaitText("pid", "\n")
		w.check(w.process.Process.Signal(syscall.SIGSTOP))
		w.awaitKilled()
		if lease, err := locks.LiveLease(t.Context(), w.client, t.Name()); lease == nil {
			t.Errorf("the command has outlived its lease: %v", err)
		}
		w.awaitText("signal", "TERM")
		w.check(w.process.Process.Signal(syscall.SIGCONT))
		if strings.HasSuffix(t.Name(), "hold") {
			<-w.exited
			if code := w.process.ProcessState.ExitCode(); code != cmdline.ExitLost {
				t.Errorf("exit code %d", code)
			}
		}
	})
}

func TestSupervisor_IgnoredSignalsStayIgnored(t *testing.T) {
	supervising(t, func(t *testing.T, start func(string, string, ...string) *shellWorker) {
		// The command's parent is the guard, whose parent is holdfast.
		w := start(`trap "" HUP INT`, `holdfast=$(cut -d " " -f 4 /proc/$PPID/stat)
			echo $(grep -h SigIgn /proc/{$$,$PPID,$holdfast}/status | cut -f 2) > masks`)
		const want = 1<<(unix.SIGHUP-1) | 1<<(unix.SIGINT-1)
		masks := strings.Fields(w.awaitText("masks", "\n"))
		for _, text := range masks {
			if mask, err := strconv.ParseUint(text, 16, 64); err != nil || mask&want != want || len(masks) != 3 {
				t.Fatalf("the command, the guard and holdfast ignore %v", masks)
			}
		}
	})
}

func TestLeaseHold_Nested(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	const reentry = "is already held by this caller"
	for name, c := range map[string]struct {
		// In script, "hold a" stands for `lease hold` of a lock of this case.
		script string
		code   int
		output string
	}{
		"the lock again":           {`hold a -- hold a --wait -- true`, cmdline.ExitError, "limit the wait with --max-wait"},
		"through another lock":     {`hold a -- hold b --wait -- hold a --wait -- true`, cmdline.ExitError, reentry},
		"the lock under a slot":    {`hold a --slots 2 -- hold a --wait -- true`, cmdline.ExitError, reentry},
		"a slot under the lock":    {`hold a -- hold a --slots 2 --wait -- true`, cmdline.ExitError, reentry},
		"a slot too many":          {`hold a --slots 2 -- hold a --slots 2 --wait -- hold a --slots 2 --wait -- true`, cmdline.ExitError, reentry},
		"a further slot":           {`hold a --slots 2 -- hold a --slots 2 --wait -- sh -c 'echo $HOLDFAST_SLOT'`, cmdline.ExitOK, "1\n"},
		"no wait":                  {`hold a -- hold a -- true`, cmdline.ExitBusy, "Busy"},
		"a limited wait":           {`hold a -- hold a --max-wait 10ms -- true`, cmdline.ExitBusy, "Busy"},
		"the same incarnation":     {`hold a --incarnation i -- hold a --incarnation i --wait -- echo ran`, cmdline.ExitOK, "ran"},
		"after the outer lease":    {`HOLDFAST_HOLDS=$(hold a -- sh -c 'echo "$HOLDFAST_HOLDS"') hold a --wait -- echo ran`, cmdline.ExitOK, "ran"},
		"no slot of an outer hold": {`hold a --slots 2 -- hold b -- sh -c 'echo ${HOLDFAST_SLOT-unset}'`, cmdline.ExitOK, "unset"},
	} {
		t.Run(name, func(t *testing.T) {
			s := s.at(t)
			process := s.command()
			script := strings.ReplaceAll(c.script, "hold ", `"$0" lease hold --register "$1"/`)
			process.Path, process.Args = "/bin/sh", []string{"sh", "-c", "exec >&2; " + script, binary, t.Name()}
			w := s.startInDirectory(t, process)
			w.awaitText("log", c.output)
			<-w.exited
			if code := process.ProcessState.ExitCode(); code != c.code {
				t.Errorf("exit code %d, want %d", code, c.code)
			}
		})
	}
}
