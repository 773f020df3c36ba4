package sdkload

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// stopTimeout bounds a graceful shutdown, which may wait for a cluster that has no leader.
const stopTimeout = 10 * time.Second

// program says how to start a process of a workload.
type program struct {
	// name is shared by all of its processes, as is their log file.
	name         string
	command, env []string
	// reports means that it prints reports, of which the first says that it is ready.
	reports bool
}

// process is a running program.
type process struct {
	recorder *history.Recorder
	command  *exec.Cmd
	stdin    io.Writer
	life     history.Life
	// ready is closed when it can work, and exited once all of its reports are read.
	ready, exited chan struct{}
	// exit is the result of Wait, and garbled the error of a line that is no report.
	exit, garbled error
}

// start starts a program. number counts its restarts.
func (s *supervisor) start(from program, number int) (*process, error) {
	log, err := os.OpenFile(filepath.Join(s.Dir, from.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p := &process{
		recorder: s.Recorder, command: exec.Command(from.command[0], from.command[1:]...),
		life:  history.Life{Worker: fmt.Sprint(from.name, ".", number), BeganNs: s.Recorder.NowNs()},
		ready: make(chan struct{}), exited: make(chan struct{}),
	}
	// The caller's own cluster and credentials must not reach the program.
	inherited := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "HOLDFAST_") })
	p.command.Env, p.command.Stderr = append(inherited, from.env...), log
	if p.stdin, err = p.command.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := p.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := localcluster.Spawn(p.command); err != nil {
		return nil, fmt.Errorf("start %s: %w", from.name, err)
	}
	go func() {
		defer close(p.exited)
		if from.reports {
			p.garbled = p.readReports(stdout, s.observe)
		} else {
			close(p.ready)
		}
		_, _ = io.Copy(io.Discard, stdout)
		p.exit = p.command.Wait()
	}()
	return p, nil
}

// readReports ignores a last line that a kill has cut off.
func (p *process) readReports(stdout io.Reader, observe func(history.Report)) error {
	for lines := bufio.NewReader(stdout); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return nil
		}
		var report history.Report
		if err := json.Unmarshal(line, &report); err != nil {
			return fmt.Errorf("%s printed %q: %w", p.life.Worker, line, err)
		}
		report.Process = p.life.Worker
		if report.Type == history.ReportReady {
			close(p.ready)
		} else {
			observe(report)
		}
	}
}

// pause freezes the process for a duration, or until ctx is done.
func (p *process) pause(ctx context.Context, duration time.Duration) {
	p.life.Lost, p.life.PausedNs = true, p.recorder.NowNs()
	p.signal(localcluster.PauseSignal)
	retry.Sleep(ctx, duration)
	p.life.ResumedNs = p.recorder.NowNs()
	p.signal(localcluster.ResumeSignal)
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// signal has no effect on a process that has exited, which end then reports.
func (p *process) signal(s syscall.Signal) { _ = p.command.Process.Signal(s) }

// end ends the process with a signal, and records its life. Only the first call has an effect.
func (p *process) end(s syscall.Signal) error {
	if p.life.EndNs != 0 {
		return p.garbled
	}
	p.life.StopNs = p.recorder.NowNs()
	if p.hasExited() {
		p.life.Error = fmt.Sprintf("it exited by itself (%v)", p.command.ProcessState)
	}
	p.signal(s)
	select {
	case <-p.exited:
	case <-time.After(stopTimeout):
		s = syscall.SIGKILL
		p.signal(s)
		<-p.exited
	}
	if exit, ok := errors.AsType[*exec.ExitError](p.exit); ok && exit.Sys().(syscall.WaitStatus).Signal() != s {
		p.life.Error = exit.Error()
	}
	p.life.Lost, p.life.EndNs = p.life.Lost || s == syscall.SIGKILL, p.recorder.NowNs()
	p.recorder.Life(p.life)
	return p.garbled
}
