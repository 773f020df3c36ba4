//go:build linux

package cli

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// holdScript runs a script under `lease hold`, in a session of its own. With a controlling terminal,
// keyboard types on it, and terminalStdin makes it stdin.
func (s *site) holdScript(t *testing.T, script string, controlling, terminalStdin bool) (w *shellWorker, keyboard *os.File) {
	s = s.at(t)
	process := s.command("lease", "hold", t.Name(), "--register", "--ttl", "6s", "--", "sh", "-c", script)
	// Under nohup, or in the background of a script, holdfast would inherit ignored signals and keep ignoring them.
	process.Args = append([]string{"env", "--default-signal=HUP,INT", process.Path}, process.Args[1:]...)
	process.Path = "/usr/bin/env"
	keyboard, terminal := openTerminal(t)
	t.Cleanup(func() { _ = keyboard.Close() })
	defer terminal.Close()
	process.Stdout = terminal
	if terminalStdin {
		process.Stdin = terminal
	}
	process.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: controlling, Ctty: 1}
	// startInDirectory would overwrite these attributes.
	w = &shellWorker{site: s, process: process, dir: t.TempDir(), exited: make(chan struct{})}
	process.Dir = w.dir
	w.check(process.Start())
	go func() { _ = process.Wait(); close(w.exited) }()
	t.Cleanup(func() { <-w.exited })
	return w, keyboard
}

func TestLeaseHold_AwaitsDescendantsAfterSignal(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	// The server notes each signal, and exits once the file "done" exists.
	const server = `sh -c 'for s in TERM INT HUP; do trap "echo $s >> signals" $s; done
		echo $$ > pid; while [ -e pid -a ! -e done ]; do sleep 0.02; done' & wait`
	for name, c := range map[string]struct {
		prefix                string
		terminal, ctrlC, lose bool
	}{
		"own group":         {},
		"terminal":          {terminal: true},
		"Ctrl-C":            {prefix: "env --default-signal=INT ", terminal: true, ctrlC: true},
		"outside the group": {prefix: "setsid "},
		"lost meanwhile":    {lose: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, keyboard := s.holdScript(t, c.prefix+server, c.terminal, c.terminal)
			w.awaitText("pid", "\n")
			want := "exit status 143"
			if c.ctrlC {
				_, err := keyboard.WriteString("\x03")
				w.check(err)
				w.awaitText("signals", "INT\n")
				want = "signal: interrupt" // which ends a shell's loop
			} else {
				w.check(w.process.Process.Signal(syscall.SIGTERM))
				w.awaitText("signals", "TERM\n")
			}
			if got := w.run("lease", "hold", t.Name(), "--", "true"); got.code != cmdline.ExitBusy {
				t.Fatalf("the lock is not held while the server shuts down: %+v", got)
			}
			w.check(w.process.Process.Signal(syscall.SIGHUP))
			if got := w.awaitText("signals", "HUP\n"); got != "TERM\nHUP\n" && got != "INT\nHUP\n" {
				t.Errorf("the server has received %q", got)
			}
			if c.lose {
				w.must("lease", "release", "--force", t.Name())
				want = "exit status 4"
			} else {
				w.check(os.WriteFile(filepath.Join(w.dir, "done"), nil, 0o600))
			}
			w.awaitKilled()
			<-w.exited
			if state := w.process.ProcessState.String(); state != want {
				t.Errorf("%s, want %s", state, want)
			}
			w.must("lease", "hold", t.Name(), "--register", "--", "true")
		})
	}
}

func TestLeaseHold_CommandReadsTheTerminalDespiteOtherStdin(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	w, keyboard := newSite(t, 1).holdScript(t, `read -r word < /dev/tty; echo "$word" > heard`, true, false)
	_, err := keyboard.WriteString("sesame\n")
	w.check(err)
	w.awaitText("heard", "sesame")
}
