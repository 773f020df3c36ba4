//go:build unix && slow

package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

// releases has the source and binary of each release that a test has asked for. The build cache is
// keyed by directory, so a checkout per test would compile everything again.
var releases struct {
	sync.Mutex
	built map[release.Release][2]string
}

func buildRelease(t *testing.T, r release.Release) (source, node string) {
	t.Helper()
	releases.Lock()
	defer releases.Unlock()
	if built, ok := releases.built[r]; ok {
		return built[0], built[1]
	}
	dir := filepath.Dir(binary) // TestMain removes it
	source, err := r.Checkout(t.Context(), dir)
	if errors.Is(err, release.ErrNoHistory) {
		prereqtest.Missing(t, err)
	}
	if err == nil {
		node, err = gobuild.Release(t.Context(), r, dir, "-tags=failpoints")
	}
	if err != nil {
		t.Fatal(err)
	}
	if releases.built == nil {
		releases.built = make(map[release.Release][2]string)
	}
	releases.built[r] = [2]string{source, node}
	return source, node
}

// buildWorker builds an application in testdata against the module that contains dir.
func buildWorker(t *testing.T, dir, name string) string {
	t.Helper()
	source, err := filepath.Abs(filepath.Join("testdata", name, "main.go"))
	noError(t, err)
	program := filepath.Join(t.TempDir(), name)
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-C", dir, "-o", program, source).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return program
}

// startWorker starts a worker binary whose first argument is its name. stop returns its output.
func startWorker(t *testing.T, program, name string, args ...string) (stop func() string) {
	t.Helper()
	var ran bytes.Buffer
	command := exec.Command(program, append([]string{name}, args...)...)
	command.Stdout, command.Stderr = &ran, t.Output()
	if err := localcluster.Spawn(command); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceValue(func() string {
		if err := errors.Join(command.Process.Signal(os.Interrupt), command.Wait()); err != nil {
			t.Errorf("worker %s: %v", name, err)
		}
		return ran.String()
	})
	t.Cleanup(func() { stop() })
	return stop
}

// oneNode is a cluster of one node, and a client of it.
type oneNode struct {
	*client.Client
	addr string
}

// startOneNode waits until the node has the given format.
func startOneNode(t *testing.T, binary string, format uint32) oneNode {
	t.Helper()
	paralleltest.Await(t)
	one, err := localcluster.NewCluster(localcluster.Options{Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
	noError(t, err)
	t.Cleanup(func() { one.Close() })
	startNodes(t, binary, one.Node(0))
	awaitFormat(t, one, format)
	return oneNode{dialNodes(t, one, one.Nodes()), one.Addrs()[0]}
}

// run runs a command against the node, and returns its stdout. An error includes stderr.
func (n oneNode) run(t *testing.T, binary string, args ...string) (string, error) {
	var stderr bytes.Buffer
	command := exec.CommandContext(t.Context(), binary, args...)
	command.Env, command.Stderr = append(os.Environ(), "HOLDFAST_ADDRS="+n.addr), &stderr
	output, err := command.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return string(output), err
}

func (n oneNode) must(t *testing.T, binary string, args ...string) string {
	t.Helper()
	output, err := n.run(t, binary, args...)
	if err != nil {
		t.Fatal(err)
	}
	return output
}
