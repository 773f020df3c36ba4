package deploycheck

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// exitError is the end of a worker that was not killed by the check.
type exitError int

func (code exitError) Error() string { return fmt.Sprintf("the worker exited with code %d", int(code)) }

// startWorker runs the command until ctx is done. It calls exited if the command ends first. wait returns
// when the command and its descendants are gone.
func (c *checker) startWorker(ctx context.Context, e *endpoint, output io.Writer, exited func(error)) (wait func(), err error) {
	if c.Output != nil {
		output = io.MultiWriter(output, c.Output)
	}
	process, err := supervisor.Start(supervisor.Command{
		Args: c.Command, Env: environment(e), Stdout: output, Stderr: output, OwnGroup: true, Linger: time.Millisecond, Lease: noLease{},
	})
	if err != nil {
		return nil, err
	}
	var running sync.WaitGroup
	running.Go(func() {
		code, _ := process.WaitContext(ctx, 0) // it has nothing to save
		exited(exitError(code))
	})
	return running.Wait, nil
}

// environment returns the worker's variables. An SDK needs only the first. A worker that ignores it
// would run real jobs, so the others lead that worker to the endpoint, remove its credentials, and
// make every node reject it.
func environment(e *endpoint) []string {
	return []string{
		rules.CheckVariable + "=" + e.url,
		"HOLDFAST_ADDRS=" + e.addr, "HOLDFAST_HTTP=http://" + e.addr,
		"HOLDFAST_TOKEN=", "HOLDFAST_TOKEN_FILE=", "HOLDFAST_TLS_CA=", "HOLDFAST_TLS_CERT=", "HOLDFAST_TLS_KEY=",
		"HOLDFAST_CLUSTER=deploy-check", probe.Variable + "=",
	}
}

type noLease struct{}

func (noLease) Lost() <-chan struct{}    { return nil }
func (noLease) Err() error               { return nil }
func (noLease) TrustLeft() time.Duration { return 24 * time.Hour }

// launchers run a command without the caller's environment.
var launchers = []string{"docker", "docker-compose", "podman", "podman-compose", "nerdctl", "kubectl", "ssh", "sudo", "doas"}

// ValidateCommand rejects a command that is known to start a real worker in spite of the check.
func ValidateCommand(command []string) error {
	name := strings.TrimSuffix(filepath.Base(command[0]), ".exe")
	passesVariable := slices.ContainsFunc(command, func(arg string) bool { return strings.Contains(arg, rules.CheckVariable) })
	if slices.Contains(launchers, name) && !passesVariable {
		return fmt.Errorf("%s would not pass %s on, so the worker would run real jobs: run the check where the worker runs", name, rules.CheckVariable)
	}
	return nil
}

// tail retains the end of what is written to it.
type tail struct {
	mu   sync.Mutex
	text []byte
}

const tailBytes = 4096

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-tailBytes):]
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.ToValidUTF8(string(t.text), "")
}
