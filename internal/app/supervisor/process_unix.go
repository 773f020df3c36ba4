//go:build unix

package supervisor

import (
	"encoding/gob"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// canTerminate reports whether a command can be asked to exit before it is killed.
const canTerminate = true

// forwardedSignals are the signals that are passed on to the command.
var forwardedSignals = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
}

// panicOnFatalSignal makes a signal such as SIGABRT end this process at once. Before Go aborts on one,
// it collects each thread's stack with SIGQUIT. While SIGQUIT is forwarded, that stalls the process
// for ten seconds, in which the command would keep running and its lease could expire.
var panicOnFatalSignal = sync.OnceFunc(func() {
	fatal := make(chan os.Signal, 1)
	signal.Notify(fatal, syscall.SIGABRT, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGILL, syscall.SIGSEGV, syscall.SIGSYS, syscall.SIGTRAP)
	go func() { panic("received the signal: " + (<-fatal).String()) }()
})

// fromTerminal reports whether a terminal sends the signal to its whole foreground process group.
// Forwarding such a signal would deliver it twice.
func fromTerminal(s os.Signal) bool { return s == syscall.SIGINT || s == syscall.SIGQUIT }

// sharedClock reads a monotonic clock that is the same for the supervisor and the guard.
func sharedClock() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(sharedClockID, &now) // the ID is valid
	return time.Duration(now.Nano())
}

// guardLink is the supervisor's connection to the guard.
type guardLink struct {
	request guardRequest
	// pid is the PID of the command.
	pid int
	// lifeline is the pipe to the guard, which encoder writes. Closing the pipe kills the command.
	lifeline *os.File
	encoder  *gob.Encoder
	// replies is the pipe from the guard, which decoder reads.
	replies *os.File
	decoder *gob.Decoder
}

func (p *Process) prepare(command *Command) error {
	program, err := executable()
	if err != nil {
		return err
	}
	p.link.request = guardRequest{Command: command.Args, Linger: command.Linger, StopTime: command.StopTime}
	if !p.ownGroup {
		p.link.request.Group = syscall.Getpgrp()
	}
	p.cmd = &exec.Cmd{Path: program, Args: []string{guardName}}
	// In a group of its own, the guard survives a signal to the supervisor's group.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return nil
}

// start returns once the guard has started the command.
func (p *Process) start() error {
	requests, lifeline, err := os.Pipe()
	if err != nil {
		return err
	}
	defer requests.Close()
	replies, reply, err := os.Pipe()
	if err != nil {
		return errors.Join(err, lifeline.Close())
	}
	p.link.lifeline, p.link.encoder = lifeline, gob.NewEncoder(lifeline)
	p.link.replies, p.link.decoder = replies, gob.NewDecoder(replies)
	err = p.startWith(requests, reply)
	_ = reply.Close()
	if err != nil {
		return errors.Join(err, lifeline.Close(), replies.Close())
	}
	var started guardReply
	// The guard's startup can outlast the deadline of a short lease, which is renewed meanwhile.
	err = p.link.decoder.Decode(new(guardReply))
	p.link.request.Deadline = p.deadline()
	err = errors.Join(err, p.link.encoder.Encode(p.link.request), p.link.decoder.Decode(&started))
	if err == nil && started.Error != "" {
		err = errors.New(started.Error)
	}
	if err != nil {
		_ = lifeline.Close()
		_ = replies.Close()
		_ = p.cmd.Wait()
	}
	p.link.pid = started.PID
	return err
}

// starting keeps the descriptors that are meant for one guard from being inherited by another.
var starting sync.Mutex

// startWith starts the guard and passes it files on unused descriptors. ExtraFiles would overwrite
// descriptors that the command should inherit, such as a passphrase on descriptor 3.
func (p *Process) startWith(files ...*os.File) error {
	starting.Lock()
	defer starting.Unlock()
	for _, f := range files {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD, firstFreeFD)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		p.cmd.Args = append(p.cmd.Args, strconv.Itoa(fd))
	}
	return p.cmd.Start()
}

// firstFreeFD is above the descriptors that shell redirections commonly use.
const firstFreeFD = 10

// deadline reads the clock first, so that a pause between the two readings makes the deadline earlier.
func (p *Process) deadline() time.Duration { return sharedClock() + p.lease.TrustLeft() }

// sendDeadlines tells the guard of renewals, more often as the guard's SIGTERM comes closer.
func (p *Process) sendDeadlines(exited <-chan struct{}) {
	for sent := p.link.request.Deadline; ; {
		select {
		case <-time.After(max(time.Millisecond, (sent-p.link.request.StopTime-sharedClock())/8)):
			sent = p.deadline()
			_ = p.link.encoder.Encode(guardOrder{Deadline: sent}) // the guard may have exited
		case <-p.lease.Lost():
			return
		case <-exited:
			return
		}
	}
}

func (p *Process) wait() error {
	defer p.link.replies.Close()
	exited := make(chan struct{})
	defer close(exited)
	go p.sendDeadlines(exited)
	err := p.cmd.Wait()
	if _, killed := killedBy(p.cmd.ProcessState); !killed {
		var report guardReport
		_ = p.link.decoder.Decode(&report) // a guard that has crashed sends none
		p.killedLeftovers, p.overdue = report.KilledLeftovers, report.Overdue
	} else if p.ownGroup {
		// The guard was killed. The kernel then kills the command, but not the rest of its group.
		_ = syscall.Kill(-p.link.pid, syscall.SIGKILL)
	}
	return err
}

// terminate asks the command to exit. Its descendants are killed once it has, unless they may
// linger. The write must not delay the kill, even if a stopped guard has let the pipe fill up.
func (p *Process) terminate() { go func() { _ = p.link.encoder.Encode(guardOrder{Terminate: true}) }() }

// kill kills the command and its descendants, unless the command has already exited.
func (p *Process) kill() {
	_ = p.link.lifeline.Close()
	_ = p.cmd.Process.Signal(syscall.SIGCONT) // in case the guard was stopped
}

func killedBy(state *os.ProcessState) (signal int, ok bool) {
	status, ok := state.Sys().(syscall.WaitStatus)
	if !ok || !status.Signaled() {
		return 0, false
	}
	return int(status.Signal()), true
}
