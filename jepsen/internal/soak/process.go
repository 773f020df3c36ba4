package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

const maxLogBytes = 8 << 20

// process is a worker, the archiver or the relay. It can be started again after a kill.
type process struct {
	name, logPath string
	args, env     []string
	// abort gets the violation if the process exits by itself.
	abort func(error)

	command *exec.Cmd
	stdin   io.Writer
	// measures delivers a worker's responses.
	measures chan measures
	killed   atomic.Bool
	exited   chan struct{}
}

func (s *soak) newProcess(name string, args, env []string) *process {
	p := &process{name: name, logPath: filepath.Join(s.Dir, name+".log"), args: args, env: slices.Concat(s.env, env), abort: s.abort}
	s.onClose(p.kill)
	return p
}

func (p *process) start() error {
	log, err := os.OpenFile(p.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.Command(p.args[0], p.args[1:]...)
	command.Env = p.env
	command.Stderr = log
	if p.stdin, err = command.StdinPipe(); err != nil {
		return err
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := localcluster.Spawn(command); err != nil {
		return fmt.Errorf("start %s: %w", p.name, err)
	}
	p.command = command
	p.measures = make(chan measures, 1)
	p.exited = make(chan struct{})
	p.killed.Store(false)
	go p.watch(stdout)
	return nil
}

func (p *process) watch(stdout io.Reader) {
	defer close(p.exited)
	for responses := json.NewDecoder(stdout); ; {
		var response measures
		if responses.Decode(&response) != nil {
			break
		}
		p.measures <- response
	}
	_, _ = io.Copy(io.Discard, stdout)
	_ = p.command.Wait() // even the exit code 0 is unexpected
	if !p.killed.Load() {
		p.abort(violation("%s exited unexpectedly (%v); see %s", p.name, p.command.ProcessState, p.logPath))
	}
}

// measure asks a worker for its measures, by sending it an empty line.
func (p *process) measure(ctx context.Context) (measures, error) {
	_, _ = fmt.Fprintln(p.stdin) // fails only after an exit, which watch reports
	select {
	case response := <-p.measures:
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.command.Process.Pid))
		response[descriptors] = float64(len(open))
		return response, err
	case <-time.After(hangTimeout):
		return nil, violation("%s has not responded for %v; see %s", p.name, hangTimeout, p.logPath)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *process) pause() error  { return p.command.Process.Signal(localcluster.PauseSignal) }
func (p *process) resume() error { return p.command.Process.Signal(localcluster.ResumeSignal) }

func (p *process) kill() error {
	if p.command == nil {
		return nil
	}
	p.killed.Store(true)
	if err := p.command.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-p.exited
	return nil
}

func forEach[T any](targets []T, action func(T) error) error {
	for _, target := range targets {
		if err := action(target); err != nil {
			return err
		}
	}
	return nil
}

// rotateLogs copies and truncates the large logs, because their processes keep them open.
func rotateLogs(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	return forEach(entries, func(entry os.DirEntry) error {
		path := filepath.Join(dir, entry.Name())
		if filepath.Ext(path) != ".log" {
			return nil
		}
		if info, err := entry.Info(); err != nil || info.Size() < maxLogBytes {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path+".1", text, 0o600); err != nil {
			return err
		}
		return os.Truncate(path, 0)
	})
}
