//go:build unix

package supervisor

import (
	"cmp"
	"encoding/gob"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The guard sits between the supervisor and the command. If the supervisor is killed, the guard
// kills the command and its descendants; a parent-death signal would reach only direct children.
// If the supervisor is stopped, as by Ctrl-Z, the guard terminates the command by the lease's deadline.
//
// The guard reads from a pipe, the lifeline: first a guardRequest, then any number of guardOrders.
// At EOF it kills the command. It forwards the signals that it receives to the command.
// On a second pipe it writes an empty guardReply when it is ready, another in response to the request,
// and a guardReport before it exits.

// guardName is the guard's argv[0]. It differs from the names of this binary and of the command, so
// that killing either of them by name spares the guard.
const guardName = "lease-guard"

// guardRequest names the command to run. Group is the process group to join, or 0 for a new one.
type guardRequest struct {
	Command []string
	Group   int
	Linger  time.Duration
	// StopTime is [Command.StopTime], and Deadline is that of the first guardOrder.
	StopTime, Deadline time.Duration
}

// guardOrder either asks for a SIGTERM, or has the reading of sharedClock at which the trust in the
// lease ends.
type guardOrder struct {
	Terminate bool
	Deadline  time.Duration
}

// guardReply carries the PID of the command, or the reason why it could not be started.
type guardReply struct {
	PID   int
	Error string
}

// guardReport carries what the exit code cannot.
type guardReport struct {
	KilledLeftovers bool
	// Overdue means that the guard has terminated the command because of the deadline.
	Overdue bool
}

// RunGuardIfRequested runs the guard and exits if [Start] launched this process as one. Otherwise
// it returns immediately.
func RunGuardIfRequested() {
	if os.Args[0] == guardName {
		os.Exit(runGuard())
	}
}

// runGuard runs the command and returns its exit code.
func runGuard() int {
	// The parent-death signal fires when the thread that started the command exits.
	runtime.LockOSThread()
	lifeline, replies := gob.NewDecoder(inherited(1, "lifeline")), gob.NewEncoder(inherited(2, "reply"))
	signals := make(chan os.Signal, 16)
	NotifySignals(signals)

	_ = replies.Encode(guardReply{})
	var request guardRequest
	if err := lifeline.Decode(&request); err != nil {
		return exitFailure
	}
	if sharedClock() >= request.Deadline {
		_ = replies.Encode(guardReply{Error: "the lease may have expired meanwhile"})
		return exitFailure
	}
	adoptOrphans()
	command := exec.Command(request.Command[0], request.Command[1:]...)
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.SysProcAttr = childAttributes(request.Group)
	if err := command.Start(); err != nil {
		_ = replies.Encode(guardReply{Error: err.Error()})
		return exitFailure
	}
	g := guarded{pid: command.Process.Pid, group: cmp.Or(request.Group, command.Process.Pid), linger: request.Linger, exits: make(chan childExit), signaled: map[int]bool{}}
	_ = replies.Encode(guardReply{PID: g.pid})
	go g.reap()
	stop := make(chan struct{}, 1)
	go g.enforce(listen(lifeline), request.Deadline, request.StopTime, stop)
	code := g.await(signals, stop)
	g.report.Overdue = g.overdue.Load()
	_ = replies.Encode(g.report)
	return code
}

// inherited returns the file whose descriptor is the given command-line argument.
func inherited(argument int, name string) *os.File {
	fd, err := strconv.Atoi(os.Args[argument])
	if err != nil {
		panic(err) // the supervisor generates the arguments
	}
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), name)
}

// listen returns the orders on the lifeline. The channel is closed at EOF.
func listen(lifeline *gob.Decoder) <-chan guardOrder {
	orders := make(chan guardOrder)
	go func() {
		defer close(orders)
		for {
			var order guardOrder
			if lifeline.Decode(&order) != nil {
				return
			}
			orders <- order
		}
	}()
	return orders
}

// enforce sends to stop once when the command must be terminated, and closes stop when the command must
// be killed. The cause is an order or the deadline.
func (g *guarded) enforce(orders <-chan guardOrder, deadline, stopTime time.Duration, stop chan<- struct{}) {
	defer close(stop)
	terminate := sync.OnceFunc(func() { stop <- struct{}{} })
	for {
		select {
		case order, open := <-orders:
			switch {
			case !open:
				return
			case order.Terminate:
				terminate()
			case !g.overdue.Load():
				deadline = order.Deadline
			}
		case <-time.After(deadline - stopTime - sharedClock()):
			if g.overdue.Swap(true) {
				return
			}
			terminate()
			stopTime = 0
		}
	}
}

// guarded is the command as the guard tracks it.
type guarded struct {
	pid int
	// group is the process group in which the command has started: its own, or the supervisor's.
	group int
	// received is the last signal for the command, or 0. signaled has the orphans that it was sent to.
	received syscall.Signal
	signaled map[int]bool
	// linger is [Command.Linger].
	linger time.Duration
	// exited is set once the command has been reaped, after which its PID may be reused.
	exited bool
	exits  chan childExit
	// overdue becomes [guardReport.Overdue].
	overdue atomic.Bool
	report  guardReport
}

type childExit struct {
	pid    int
	status syscall.WaitStatus
}

// reap reports the exit of every child: the command, and any orphans that the guard has adopted.
func (g *guarded) reap() {
	defer close(g.exits)
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if err == nil {
			g.exits <- childExit{pid, status}
		} else if err != syscall.EINTR {
			return // no child is left
		}
	}
}

func (g *guarded) await(signals <-chan os.Signal, stop <-chan struct{}) (code int) {
	lost := false
	for {
		select {
		case s := <-signals:
			g.forward(s.(syscall.Signal))
		case _, lost = <-stop:
			if !lost {
				g.killAll()
				return 128 + int(syscall.SIGKILL)
			}
			g.signal(syscall.SIGTERM)
		case exit := <-g.exits:
			if exit.pid != g.pid {
				continue
			}
			g.exited = true
			// A signal to the supervisor's group can kill the command before the guard learns of it.
			if s := exit.status.Signal(); slices.Contains(forwardedSignals, os.Signal(s)) {
				g.received = s
			}
			if g.linger > 0 {
				g.awaitDescendants(nil, stop, lost)
			} else if lost {
				g.killAll()
			} else if g.received != 0 {
				g.signalOrphans()
				g.awaitDescendants(signals, stop, true)
			}
			if exit.status.Signaled() {
				return 128 + int(exit.status.Signal())
			}
			return exit.status.ExitStatus()
		}
	}
}

// groupPoll is how often the guard checks for members of the group that are not its children.
const groupPoll = 10 * time.Millisecond

// awaitDescendants returns when the processes that the command has left behind have exited or been
// killed. If they have been told to terminate, closing stop ends their time. signals is nil if none
// are to be forwarded.
func (g *guarded) awaitDescendants(signals <-chan os.Signal, stop <-chan struct{}, terminating bool) {
	var timeUp <-chan time.Time
	if !terminating {
		timeUp = time.After(g.linger)
	}
	for exits := g.exits; exits != nil || syscall.Kill(-g.pid, 0) == nil; {
		select {
		case _, more := <-exits:
			if !more {
				exits = nil
			} else if signals != nil {
				g.signalOrphans()
			}
		case s := <-signals:
			g.forward(s.(syscall.Signal))
			g.signalOrphans()
		case <-time.After(groupPoll):
		case _, open := <-stop:
			if !open {
				g.killAll()
				return
			}
			g.signal(syscall.SIGTERM)
		case <-timeUp:
			g.killAll()
			g.report.KilledLeftovers = true
			fmt.Fprintf(os.Stderr, "holdfast: killed the background processes that were still running %v after the command had exited\n", g.linger)
			return
		}
	}
}

// forward passes on a signal that the guard has received, unless the terminal has already sent it.
func (g *guarded) forward(s syscall.Signal) {
	g.received = s
	clear(g.signaled)
	if g.group == g.pid || !fromTerminal(s) {
		g.signal(s)
	}
}

// signal reaches the command and the descendants in its group. It ignores errors: they may have exited.
func (g *guarded) signal(s syscall.Signal) {
	if g.group == g.pid {
		_ = syscall.Kill(-g.pid, s)
		return
	}
	members := g.membersBelow(os.Getpid())
	if !g.exited {
		_ = syscall.Kill(g.pid, s)
	}
	for _, pid := range members {
		if pid != g.pid {
			_ = syscall.Kill(pid, s)
		}
	}
}

// membersBelow returns the descendants of parent in the command's group, parents first. It does not
// look below a process in another group, such as a nested guard, which forwards signals itself.
func (g *guarded) membersBelow(parent int) (pids []int) {
	for _, pid := range children(parent) {
		if group, _ := unix.Getpgid(pid); group == g.group {
			pids = slices.Concat(pids, []int{pid}, g.membersBelow(pid))
		}
	}
	return pids
}

// signalOrphans reaches the processes that have left the command's group, and have no parent to tell them.
func (g *guarded) signalOrphans() {
	for _, pid := range children(os.Getpid()) {
		if group, _ := unix.Getpgid(pid); group != g.group && !g.signaled[pid] {
			g.signaled[pid] = true
			_ = syscall.Kill(pid, g.received)
		}
	}
}

// killAll kills the command and its descendants. The children of a killed process are reparented
// to the guard, so it repeats until no child is left that it is permitted to kill.
func (g *guarded) killAll() {
	g.signal(syscall.SIGKILL)
	for {
		killed := false
		for _, pid := range children(os.Getpid()) {
			killed = syscall.Kill(pid, syscall.SIGKILL) == nil || killed
		}
		if !killed {
			return
		}
		if _, more := <-g.exits; !more {
			return
		}
	}
}
