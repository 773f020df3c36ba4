//go:build linux

package cli

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// startUnread starts a command as in "holdfast ... 2>&1 | true".
func (s *site) startUnread(args ...string) *exec.Cmd {
	s.t.Helper()
	reader, writer, err := os.Pipe()
	s.check(err)
	defer writer.Close()
	s.check(reader.Close())
	// A process that another test is starting can briefly hold a copy of the reader.
	for err == nil {
		_, err = writer.WriteString("\n")
	}
	command := s.command(append([]string{"--output=text"}, args...)...)
	command.Stdout, command.Stderr = writer, writer
	s.check(localcluster.Spawn(command))
	return command
}

func TestClosedPipe_EndsOnlyReaders(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	shared := newSite(t, 1)

	t.Run("submit reaches the last line", func(t *testing.T) {
		s := shared.at(t)
		file := writeConfig(t, strings.Repeat("{}\n", submitChunk)+`{"id":"last"}`)
		s.check(s.startUnread("job", "submit", "many", "--jobs", file).Wait())
		s.must("job", "get", "last")
	})
	t.Run("wait keeps its exit code", func(t *testing.T) {
		s := shared.at(t)
		s.must("job", "submit", "k", "--id", "canceled")
		s.must("job", "cancel", "canceled")
		command := s.startUnread("job", "submit", "k", "--jobs", writeConfig(t, `{"id":"canceled"}`), "--wait")
		if err := command.Wait(); command.ProcessState.ExitCode() != cmdline.ExitCancelled {
			t.Errorf("it exited with %v", err)
		}
	})
	t.Run("worker runs and drains, and its jobs keep SIGPIPE", func(t *testing.T) {
		s := shared.at(t)
		worker := s.startUnread("worker", "run", "shell", "--", "bash", "-c", `echo log >&2; yes | true; echo "${PIPESTATUS[0]}"`)
		job := decode[submitted](t, s.must("job", "submit", "shell", "--wait", "--timeout", nodetest.Patience.String()))
		if string(job.Result) != fmt.Sprint(128+int(syscall.SIGPIPE)) {
			t.Errorf("yes exited with %s", job.Result)
		}
		s.check(worker.Process.Signal(syscall.SIGTERM))
		s.check(worker.Wait())
	})
	t.Run("watch ends", func(t *testing.T) {
		command := shared.at(t).startUnread("changes", "watch")
		if err := command.Wait(); command.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGPIPE {
			t.Errorf("it exited with %v", err)
		}
	})
}
