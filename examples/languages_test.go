//go:build unix && slow

package examples_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
)

// languages lists the example workers in other languages, each in the directory of its name.
var languages = []struct {
	name string
	// command returns the worker's command line. It skips the test if the language is not
	// installed.
	command func(t *testing.T) []string
}{
	{"python", func(t *testing.T) []string { return []string{installed(t, "python3"), "python/worker.py"} }},
	{"typescript", func(t *testing.T) []string {
		node := installed(t, "node")
		// Node 22.18 and later run the file directly; esbuild strips the types for older versions.
		script := filepath.Join(t.TempDir(), "worker.mjs")
		if output, code := run(t, "go", "tool", "-modfile=../tools/go.mod", "esbuild", "typescript/worker.mts", "--outfile="+script); code != 0 {
			t.Fatal(output)
		}
		return []string{node, script}
	}},
}

func installed(t *testing.T, program string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("the example was not run: %v", err)
	}
	return path
}

// TestWorkersInOtherLanguages kills the leader during a job, and checks that the worker still
// finishes all jobs.
func TestWorkersInOtherLanguages(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Args: nodetest.FastFlags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Close() })
	if err := cluster.Start(); err != nil {
		t.Fatal(err)
	}
	if err := cluster.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	c, err := client.Dial(cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	var urls []string
	for _, n := range cluster.Nodes() {
		urls = append(urls, "http://"+n.HTTPAddr)
	}
	for _, language := range languages {
		t.Run(language.name, func(t *testing.T) {
			startWorker(t, language.command(t), "HOLDFAST_HTTP="+strings.Join(urls, ","))
			for i := range 4 {
				submitGreeting(t, c, fmt.Sprintf("%s-%d", language.name, i))
			}
			nodetest.Eventually(t, "the worker begins", func() error {
				if count, err := c.CountEventsThrough(t.Context(), language.name+"-0", "step", registry.MaxEventSequence); err != nil || count == 0 {
					return fmt.Errorf("%d steps, %w", count, err)
				}
				return nil
			})
			leader, err := cluster.Leader(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := cluster.Node(leader).Kill(); err != nil {
				t.Fatal(err)
			}
			for i := range 4 {
				checkGreeting(t, c, fmt.Sprintf("%s-%d", language.name, i))
			}
			if err := cluster.Node(leader).Start(); err != nil {
				t.Fatal(err)
			}
			if err := cluster.AwaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
		})
		t.Run(language.name+" says that it calls dev", func(t *testing.T) {
			// Run a copy whose default addresses are the nodes of this test.
			command := language.command(t)
			source, err := os.ReadFile(command[1])
			const dev = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402"
			if err != nil || !bytes.Contains(source, []byte(dev)) {
				t.Fatalf("the addresses of dev were not found: %v", err)
			}
			command[1] = filepath.Join(t.TempDir(), filepath.Base(command[1]))
			if err := os.WriteFile(command[1], bytes.ReplaceAll(source, []byte(dev), []byte(strings.Join(urls, ","))), 0o600); err != nil {
				t.Fatal(err)
			}
			stop := startWorker(t, command, "HOLDFAST_HTTP=")
			submitGreeting(t, c, language.name+"-dev")
			checkGreeting(t, c, language.name+"-dev")
			if stderr := stop(); strings.Count(stderr, "HOLDFAST_HTTP is not set") != 1 {
				t.Errorf("on stderr: %q", stderr)
			}
		})
		t.Run(language.name+" outlives bad answers and a job that it cannot do", func(t *testing.T) {
			front := badFront(t, urls[0])
			startWorker(t, language.command(t), "HOLDFAST_HTTP= "+front+"/ , ")
			bad, good := language.name+"-bad", language.name+"-good"
			submitGreeting(t, c, bad, func(r *registry.ProcessRegistration) {
				r.Input.Metadata, r.Policy.MaxFailures = nil, 2
			})
			nodetest.Eventually(t, "the bad job has failed", func() error {
				record, err := c.GetProcess(t.Context(), bad)
				if err == nil && (record.Status.State != registry.StateFailed || record.Runs.Failures != 2) {
					err = fmt.Errorf("it is %+v after %+v", record.Status, record.Runs)
				}
				return err
			})
			submitGreeting(t, c, good)
			checkGreeting(t, c, good)
			if record, err := c.GetProcess(t.Context(), good); err != nil || record.Runs.Attempts != 1 {
				t.Errorf("the good job took %+v, %v", record.Runs, err)
			}
		})
	}
}

// badFront proxies a node, and breaks the first call of each method about a "-good" job: with no
// response, a truncated response, or an HTML error page.
func badFront(t *testing.T, node string) string {
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	var seen sync.Map
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		method := path.Base(r.URL.Path)
		again := !bytes.Contains(body, []byte("-good"))
		if !again {
			_, again = seen.LoadOrStore(method, true)
		}
		if again {
			proxy.ServeHTTP(w, r)
			return
		}
		switch method {
		case "RenewProcessLease":
			<-r.Context().Done()
		case "AppendEvent":
			w.Header().Set("Content-Length", "1000")
			io.WriteString(w, `{"sequence"`)
		default:
			w.WriteHeader(http.StatusBadGateway)
			io.WriteString(w, "<html>502 Bad Gateway</html>")
		}
	}))
	t.Cleanup(front.Close)
	return front.URL
}

// startWorker returns a function that stops the worker and returns its stderr.
func startWorker(t *testing.T, command []string, environment ...string) (stop func() string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	ctx, cancel := context.WithCancel(t.Context())
	worker := exec.CommandContext(ctx, command[0], command[1:]...)
	worker.Env = append(worker.Environ(), environment...)
	worker.Stdout, worker.Stderr = &stdout, &stderr
	stop = sync.OnceValue(func() string {
		cancel()
		worker.Wait()
		return stderr.String()
	})
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if stop(); t.Failed() {
			t.Logf("the worker wrote\n%s%s", &stdout, &stderr)
		}
	})
	return stop
}

func submitGreeting(t *testing.T, c *client.Client, id string, change ...func(*registry.ProcessRegistration)) {
	t.Helper()
	registration := registry.ProcessRegistration{
		ID: id, Disposition: registry.Rerunnable, Fencing: registry.FencingRequired, Identity: registry.ProcessIdentity{Kind: "greeting"},
		Input:      registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`{"name":"Ann"}`)},
		EventTypes: []registry.ProcessEventType{{Name: "step", PayloadSchema: registry.JSON(`{}`)}},
	}
	for _, change := range change {
		change(&registration)
	}
	if _, err := c.RegisterProcess(t.Context(), registration); err != nil {
		t.Fatal(err)
	}
}

// checkGreeting waits for a job to finish, and checks that each step was recorded once.
func checkGreeting(t *testing.T, c *client.Client, id string) {
	t.Helper()
	nodetest.Eventually(t, id+" is done", func() error {
		record, err := c.GetProcess(t.Context(), id)
		if err == nil && record.Status.State == registry.StateRunning {
			err = fmt.Errorf("it runs in attempt %d", record.Runs.Attempts)
		}
		return err
	})
	record, err := c.GetProcess(t.Context(), id)
	if err != nil || record.Status.AwaitOutput == nil || string(record.Status.AwaitOutput.Value) != `"Hello, Ann"` {
		t.Errorf("%s ended as %+v, %v", id, record.Status, err)
	}
	if steps, err := c.CountEventsThrough(t.Context(), id, "step", registry.MaxEventSequence); err != nil || steps != 3 {
		t.Errorf("%s has %d steps, %v", id, steps, err)
	}
}
