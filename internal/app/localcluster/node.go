package localcluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Timeouts and intervals.
const (
	// readyTimeout bounds the wait for a node to become ready.
	readyTimeout = 30 * time.Second
	// stopTimeout bounds a graceful shutdown.
	stopTimeout = 20 * time.Second
	// pollInterval is the interval for polling another process.
	pollInterval = 25 * time.Millisecond
)

// Node is one node process. Its methods are safe for concurrent use. Those that send a signal fail
// if the process is not running.
type Node struct {
	ID, DataDir string
	// Addr is the advertised address and Bind the listen address. They differ behind a proxy.
	Addr, Bind, HTTPAddr string

	binary  string
	logPath string
	stderr  io.Writer
	env     []string
	// enter is the command prefix, and args are additional flags.
	enter, args []string
	// tls configures HTTP requests to the node. It is nil without certificates.
	tls *tls.Config
	// extra holds the flags passed to Use.
	extra []string

	mu      sync.Mutex
	current *running
}

// Use sets the binary and additional flags for the node's next start.
func (n *Node) Use(binary string, flags ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.binary, n.extra = binary, flags
}

// Twin returns a copy of the node, with the same ID, binary and flags, on different ports. It is
// not started and belongs to no [Cluster], so the caller must set its DataDir and stop it.
func (n *Node) Twin() (*Node, error) {
	addrs, err := FreeAddrs(2)
	if err != nil {
		return nil, err
	}
	host, _, err := net.SplitHostPort(n.Bind)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	bind, httpAddr := moved(addrs[0], host), moved(addrs[1], host)
	return &Node{
		ID: n.ID, Addr: bind, Bind: bind, HTTPAddr: httpAddr, binary: n.binary, logPath: n.logPath + ".twin", stderr: n.stderr,
		env: n.env, enter: n.enter, args: n.args, tls: n.tls, extra: n.extra,
	}, nil
}

// running is one run of a node's process.
type running struct {
	command *exec.Cmd
	// ended is closed once the process has been reaped; err is its exit error.
	ended chan struct{}
	err   error
}

// Start starts the process, which must not be running. It returns immediately; see
// [Node.AwaitReady].
func (n *Node) Start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.current != nil {
		return fmt.Errorf("node %s is already running", n.ID)
	}
	r := &running{ended: make(chan struct{})}
	argv := append(slices.Clone(n.enter), n.binary, "serve", "--id", n.ID, "--data-dir", n.DataDir,
		"--addr", n.Bind, "--http-addr", n.HTTPAddr)
	argv = append(append(argv, n.args...), n.extra...)
	r.command = exec.Command(argv[0], argv[1:]...)
	inherited := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "HOLDFAST_") })
	r.command.Env = append(inherited, n.env...)
	// A node must not depend on the caller's working directory.
	r.command.Dir = filepath.Dir(n.logPath)
	if n.stderr != nil {
		r.command.Stderr = n.stderr
	} else {
		log, err := os.OpenFile(n.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer log.Close() // the process gets its own descriptor
		r.command.Stderr = log
	}
	if err := Spawn(r.command); err != nil {
		return fmt.Errorf("start node %s: %w", n.ID, err)
	}
	n.current = r
	go func() {
		r.err = r.command.Wait()
		close(r.ended)
	}()
	return nil
}

// Running reports whether the process was started and has not been stopped, killed or awaited. A
// process that exited on its own still counts; see [Node.Exited].
func (n *Node) Running() bool { return n.currentRun() != nil }

// Exited reports whether the process exited on its own, and with what error.
func (n *Node) Exited() (bool, error) {
	r := n.currentRun()
	if r == nil {
		return false, nil
	}
	select {
	case <-r.ended:
		return true, r.err
	default:
		return false, nil
	}
}

// AwaitCrash waits for the process to exit on its own. It can then be started again.
func (n *Node) AwaitCrash(ctx context.Context) error {
	_, err := n.AwaitExit(ctx)
	return err
}

// AwaitExit is like [Node.AwaitCrash], but also returns the exit code, or -1 after a signal.
func (n *Node) AwaitExit(ctx context.Context) (code int, err error) {
	r := n.currentRun()
	if r == nil {
		return 0, fmt.Errorf("node %s is not running", n.ID)
	}
	select {
	case <-r.ended:
		n.forget(r)
		return r.command.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("node %s did not exit: %w", n.ID, ctx.Err())
	}
}

// LogPath returns the node's log file, which is used unless [Options.Stderr] is set.
func (n *Node) LogPath() string { return n.logPath }

func (n *Node) currentRun() *running {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current
}

// signal sends a signal to the process while it runs.
func (n *Node) signal(s os.Signal) (*running, error) {
	r := n.currentRun()
	if r == nil {
		return nil, fmt.Errorf("node %s is not running", n.ID)
	}
	if err := r.command.Process.Signal(s); err != nil {
		return r, fmt.Errorf("signal node %s: %w", n.ID, err)
	}
	return r, nil
}

// Pause freezes the process with SIGSTOP. Its connections stay open.
func (n *Node) Pause() error {
	_, err := n.signal(PauseSignal)
	return err
}

// Resume resumes a paused process with SIGCONT.
func (n *Node) Resume() error {
	_, err := n.signal(ResumeSignal)
	return err
}

// Kill simulates a crash with SIGKILL, even if the process is paused, and waits for it to exit.
func (n *Node) Kill() error {
	r, err := n.signal(os.Kill)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-r.ended
	n.forget(r)
	return nil
}

// Stop requests a graceful shutdown and waits for it. It fails if the exit code is not 0 or the
// process has to be killed.
func (n *Node) Stop() error {
	r, err := n.signal(syscall.SIGTERM)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	select {
	case <-r.ended:
		n.forget(r)
		if r.err != nil {
			return fmt.Errorf("node %s exited: %w", n.ID, r.err)
		}
		return nil
	case <-time.After(stopTimeout):
		return errors.Join(fmt.Errorf("node %s did not stop within %v", n.ID, stopTimeout), n.Kill())
	}
}

func (n *Node) forget(r *running) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.current == r {
		n.current = nil
	}
}

// AwaitReady waits until the node's /readyz succeeds. It fails immediately if the process exits.
func (n *Node) AwaitReady(ctx context.Context) error {
	r := n.currentRun()
	if r == nil {
		return fmt.Errorf("node %s is not running", n.ID)
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	again := time.Tick(pollInterval)
	for {
		err := n.checkReady(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-again:
		case <-r.ended:
			return fmt.Errorf("node %s exited: %v; see its log: %s", n.ID, r.err, n.logPath)
		case <-ctx.Done():
			return fmt.Errorf("node %s is not ready: %w", n.ID, err)
		}
	}
}

func (n *Node) checkReady(ctx context.Context) error {
	readyClient := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: n.tls}, Timeout: 3 * time.Second}
	scheme := "http"
	if n.tls != nil {
		scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+n.HTTPAddr+"/readyz", nil)
	if err != nil {
		return err
	}
	response, err := readyClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 1<<10))
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, text)
	}
	return nil
}
