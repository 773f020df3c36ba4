//go:build unix

package cli

import (
	"encoding/gob"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
)

// The guard is a process between lease hold and its command. When lease hold is killed,
// the guard ends the command and what the command started. The kernel does that for
// direct children only.
//
// The guard reads a pipe, its lifeline: first its order, then a byte if the lease is lost.
// When the pipe ends, the command is killed. Signals to the guard go on to the command.

// guardName is what the guard is started as. It has neither the name of this program nor
// of the command, so that whoever kills those by name spares the guard.
const guardName = "lease-guard"

// guardOrder is the command. Group is the process group that it joins, or 0 if it leads
// one of its own.
type guardOrder struct {
	Command []string
	Group   int
}

// guardReply is the pid of the command, or why it was not started.
type guardReply struct {
	PID   int
	Error string
}

// guardIfAsked does not return if this process is a guard.
func guardIfAsked() {
	if os.Args[0] == guardName {
		os.Exit(runGuard())
	}
}

// runGuard returns the exit code of the command.
func runGuard() int {
	// The command dies with the thread that starts it.
	runtime.LockOSThread()
	lifeline, answers := inherited(1, "lifeline"), inherited(2, "reply")
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, forwardedSignals...)

	var order guardOrder
	if err := gob.NewDecoder(lifeline).Decode(&order); err != nil {
		return exitError
	}
	adoptOrphans()
	command := exec.Command(order.Command[0], order.Command[1:]...)
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.SysProcAttr = childAttributes(order.Group)
	if err := command.Start(); err != nil {
		_ = gob.NewEncoder(answers).Encode(guardReply{Error: err.Error()})
		return exitError
	}
	g := guarded{pid: command.Process.Pid, group: order.Group == 0, ends: make(chan childEnd)}
	_ = gob.NewEncoder(answers).Encode(guardReply{PID: g.pid})
	_ = answers.Close()
	go g.reap()
	return g.await(signals, listen(lifeline))
}

// inherited returns a file whose number is an argument of the guard.
func inherited(argument int, name string) *os.File {
	fd, err := strconv.Atoi(os.Args[argument])
	if err != nil {
		panic(err) // lease hold writes them
	}
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), name)
}

// listen returns a channel that gets each byte of the lifeline and closes with it.
func listen(lifeline io.Reader) <-chan byte {
	told := make(chan byte)
	go func() {
		defer close(told)
		for one := make([]byte, 1); ; told <- one[0] {
			if _, err := io.ReadFull(lifeline, one); err != nil {
				return
			}
		}
	}()
	return told
}

// guarded is the command of a guard.
type guarded struct {
	pid int
	// group: the command leads a process group, which gets its signals.
	group bool
	// over: the command has ended, and its pid may be that of another process.
	over bool
	ends chan childEnd
}

type childEnd struct {
	pid    int
	status syscall.WaitStatus
}

// reap reports the end of each child. Besides the command these are orphans that the
// guard has adopted.
func (g *guarded) reap() {
	defer close(g.ends)
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if err == nil {
			g.ends <- childEnd{pid, status}
		} else if err != syscall.EINTR {
			return // no child is left
		}
	}
}

func (g *guarded) await(signals <-chan os.Signal, told <-chan byte) (code int) {
	lost := false
	for {
		select {
		case s := <-signals:
			g.signal(s.(syscall.Signal))
		case _, lost = <-told:
			if !lost {
				g.killAll()
				return 128 + int(syscall.SIGKILL)
			}
			g.signal(syscall.SIGTERM)
		case end := <-g.ends:
			if end.pid != g.pid {
				continue
			}
			g.over = true
			if lost {
				g.killAll()
			}
			if end.status.Signaled() {
				return 128 + int(end.status.Signal())
			}
			return end.status.ExitStatus()
		}
	}
}

// signal ignores errors: the command may have ended.
func (g *guarded) signal(s syscall.Signal) {
	if g.group {
		_ = syscall.Kill(-g.pid, s)
	} else if !g.over {
		_ = syscall.Kill(g.pid, s)
	}
}

// killAll kills the command and what it started. The children of a killed process become
// the guard's, so this goes on until the guard has none that it may kill.
func (g *guarded) killAll() {
	g.signal(syscall.SIGKILL)
	for {
		killed := false
		for _, pid := range children() {
			killed = syscall.Kill(pid, syscall.SIGKILL) == nil || killed
		}
		if !killed {
			return
		}
		if _, more := <-g.ends; !more {
			return
		}
	}
}
