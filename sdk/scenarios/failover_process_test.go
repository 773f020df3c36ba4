//go:build linux && slow

package scenarios

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// clientProcess is a client under test. It reports progress by printing the line "ok".
type clientProcess struct {
	process *os.Process
	stdin   io.Closer
	exited  chan struct{}
	// exitErr and exitedAt are set before exited is closed.
	exitErr  error
	exitedAt time.Time

	mu      sync.Mutex
	reports []time.Time
	output  strings.Builder
}

// startCaller starts a language's caller.
func (d *deployment) startCaller(language, call, argument string) *clientProcess {
	command := languages()[language]
	last := len(command) - 1
	switch language {
	case "python":
		command[last] = filepath.Join(filepath.Dir(command[last]), "scenario_caller.py")
	case "typescript":
		command[last] = filepath.Join(filepath.Dir(command[last]), "scenario-caller.js")
	}
	return d.startProcess(append(command, argument), "SCENARIO_CALL="+call)
}

// startCLI runs a command of holdfast in the test's binary, which can resolve the test's names.
func (d *deployment) startCLI(args ...string) *clientProcess {
	return d.startProcess(append([]string{os.Args[0]}, args...), "SCENARIO_CLI=1")
}

func (d *deployment) startProcess(args []string, setting string) *clientProcess {
	t := d.t
	command := exec.Command(args[0], args[1:]...)
	command.Env = slices.Concat(command.Environ(), d.clientSettings(), []string{setting})
	stdin, err := command.StdinPipe()
	check(t, err)
	output, err := command.StdoutPipe()
	check(t, err)
	command.Stderr = command.Stdout
	check(t, localcluster.Spawn(command))

	p := &clientProcess{process: command.Process, stdin: stdin, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		p.read(output)
		p.exitErr = command.Wait()
		p.exitedAt = time.Now()
	}()
	t.Cleanup(func() {
		p.kill()
		if t.Failed() && p.output.Len() > 0 {
			t.Logf("%s %s wrote:\n%s", setting, args, &p.output)
		}
	})
	return p
}

func (p *clientProcess) kill() {
	_ = p.process.Kill() // it may have exited
	_ = p.stdin.Close()
	<-p.exited
}

func (p *clientProcess) read(output io.Reader) {
	lines := bufio.NewScanner(output)
	for lines.Scan() {
		p.mu.Lock()
		if lines.Text() == "ok" {
			p.reports = append(p.reports, time.Now())
		} else {
			fmt.Fprintln(&p.output, lines.Text())
		}
		p.mu.Unlock()
	}
}

func (p *clientProcess) reported() []time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.reports)
}

func (p *clientProcess) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// awaitReport returns the time of the nth report.
func (p *clientProcess) awaitReport(ctx context.Context, n int) (time.Time, error) {
	_, err := pollUntil(ctx, func() bool { return len(p.reported()) >= n || p.hasExited() })
	if err != nil {
		return time.Time{}, err
	}
	reports := p.reported()
	if len(reports) < n {
		return time.Time{}, fmt.Errorf("the client has exited: %v", p.exitErr)
	}
	return reports[n-1], nil
}

// awaitExit returns the time of the exit, and an error unless the exit code is 0.
func (p *clientProcess) awaitExit(ctx context.Context) (time.Time, error) {
	select {
	case <-p.exited:
		return p.exitedAt, p.exitErr
	case <-ctx.Done():
		return time.Time{}, context.Cause(ctx)
	}
}

// pollUntil returns the time at which a condition was met.
func pollUntil(ctx context.Context, met func() bool) (time.Time, error) {
	for !met() {
		if !retry.Sleep(ctx, 25*time.Millisecond) {
			return time.Time{}, context.Cause(ctx)
		}
	}
	return time.Now(), nil
}
