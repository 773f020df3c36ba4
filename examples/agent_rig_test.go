//go:build unix && slow

package examples_test

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// agentRig is three nodes, the example's web server and a worker, each a process of its own.
type agentRig struct {
	t          *testing.T
	url        string
	cluster    *localcluster.Cluster
	model      *modelGate
	killWorker func()
}

func startAgentRig(t *testing.T) *agentRig {
	paralleltest.Await(t)
	dir, addr := t.TempDir(), nodetest.FreeAddrs(t, 1)[0]
	r := &agentRig{t: t, url: "http://" + addr}
	var err error
	r.cluster, err = localcluster.NewCluster(localcluster.Options{
		Binary: filepath.Join(binaries, "holdfast"), Dir: dir,
		Args: slices.Concat(nodetest.FastFlags, []string{"--value-store", t.TempDir(), "--stream-origins", r.url}),
	})
	check(t, err)
	t.Cleanup(func() {
		r.cluster.Close()
		for _, n := range r.cluster.Nodes() {
			if log, err := os.ReadFile(n.LogPath()); err == nil && t.Failed() {
				t.Logf("log of %s:\n%s", n.ID, log)
			}
		}
	})
	check(t, r.cluster.Start())
	check(t, r.cluster.AwaitReady(t.Context()))

	var nodeURLs []string
	for _, n := range r.cluster.Nodes() {
		nodeURLs = append(nodeURLs, "http://"+n.HTTPAddr)
	}
	r.spawn("--serve", addr, "--no-worker", "--node-urls", strings.Join(nodeURLs, ","), "--token-ttl", "1s")
	nodetest.Eventually(t, "the web server listens", func() error {
		_, err := http.Head(r.url)
		return err
	})
	r.model = startModelGate(t, r.url)
	r.startWorker()
	return r
}

func (r *agentRig) startWorker() { r.killWorker = r.spawn("--worker-for", r.model.url) }

// spawn starts the example, and returns a function that kills it with SIGKILL.
func (r *agentRig) spawn(args ...string) (kill func()) {
	var output bytes.Buffer
	command := exec.Command(filepath.Join(binaries, "agent"), append(args, "--addrs", strings.Join(r.cluster.Addrs(), ","))...)
	command.Stdout, command.Stderr = &output, &output
	check(r.t, localcluster.Spawn(command))
	kill = sync.OnceFunc(func() {
		command.Process.Kill()
		command.Wait()
	})
	r.t.Cleanup(func() {
		kill()
		if r.t.Failed() {
			r.t.Logf("output of agent %s:\n%s", args[0], &output)
		}
	})
	return kill
}

// modelGate is a proxy for the mock model that can hold a reply, so that faults strike at a known token.
type modelGate struct {
	url  string
	mu   sync.Mutex
	mark string
	// moved is closed when the mark changes.
	moved chan struct{}
}

func startModelGate(t *testing.T, model string) *modelGate {
	g := &modelGate{moved: make(chan struct{})}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request, _ := http.NewRequestWithContext(r.Context(), r.Method, model+r.URL.Path, r.Body)
		request.Header = r.Header
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer response.Body.Close()
		w.WriteHeader(response.StatusCode)
		for lines := bufio.NewScanner(response.Body); lines.Scan(); {
			g.mu.Lock()
			hold, moved := g.mark != "" && strings.Contains(lines.Text(), `"content":"`+g.mark+`"`), g.moved
			g.mu.Unlock()
			fmt.Fprintln(w, lines.Text())
			http.NewResponseController(w).Flush()
			if hold {
				select {
				case <-moved:
				case <-r.Context().Done():
					return
				}
			}
		}
	}))
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	g.url = server.URL
	return g
}

// holdAfter lets replies proceed up to a token, or to their end if that is empty.
func (g *modelGate) holdAfter(token string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.moved)
	g.mark, g.moved = token, make(chan struct{})
}
