//go:build unix && slow

package scenarios

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestMain(m *testing.M) {
	resolveTestNames()
	var err error
	switch {
	case os.Getenv("SCENARIO_CLI") != "":
		cli.Main()
	case os.Getenv("SCENARIO_CALL") != "":
		err = runCaller(os.Getenv("SCENARIO_CALL"), os.Args[1])
	case os.Getenv("SCENARIO_KIND") != "":
		err = serve()
	case os.Getenv("SCENARIO_EMBEDDED") != "":
		err = serveEmbedded(os.Getenv("SCENARIO_EMBEDDED"))
	default:
		os.Exit(runTests(m))
	}
	if err != nil {
		log.Fatal(err)
	}
}

// languages returns the command of each language's worker. sdk/check sets the variables.
func languages() map[string][]string {
	commands := map[string][]string{"go": {os.Args[0]}}
	if python := os.Getenv("SCENARIO_PYTHON"); python != "" {
		commands["python"] = []string{python, "../python/tests/scenario_worker.py"}
	}
	if dir := os.Getenv("SCENARIO_TYPESCRIPT"); dir != "" {
		// Optimizing the WebAssembly parser of fetch would double the CPU time that a worker needs to start.
		commands["typescript"] = []string{"node", "--liftoff-only", filepath.Join(dir, "build/test/scenario-worker.js")}
	}
	return commands
}

func languageNames() []string { return slices.Sorted(maps.Keys(languages())) }

// recordsTurns reports whether the language replays a plain job with the engine for workflows. The others
// follow a trace, as all languages did up to 0.7.0.
func recordsTurns(language string) bool { return language == "go" }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// world is a cluster, and the service on which steps have their effects.
type world struct {
	binary  string
	cluster *localcluster.Cluster
	client  *client.Client
	url     string
	jobs    sync.Map
}

// binaryDir outlasts every test, because parallel tests share the binary in it.
var binaryDir string

func runTests(m *testing.M) int {
	var err error
	binaryDir, err = os.MkdirTemp("", "holdfast-scenarios-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(binaryDir)
	return paralleltest.Main(m)
}

func holdfastBinary(t *testing.T) string {
	if binary := os.Getenv("HOLDFAST_BIN"); binary != "" {
		return binary
	}
	binary, err := gobuild.Holdfast(t.Context(), binaryDir)
	check(t, err)
	return binary
}

func newWorld(t *testing.T, flags ...string) *world { return newWorldOf(t, 3, flags...) }

func newWorldOf(t *testing.T, nodes int, flags ...string) *world {
	paralleltest.Await(t)
	return startWorld(t, localcluster.Options{Binary: holdfastBinary(t), Dir: t.TempDir(), Nodes: nodes, Args: flags})
}

func startWorld(t *testing.T, options localcluster.Options) *world {
	w := &world{binary: options.Binary}
	var err error
	w.cluster, err = localcluster.NewCluster(options)
	check(t, err)
	t.Cleanup(func() { _ = w.cluster.Close() })
	check(t, w.cluster.Start())
	check(t, w.cluster.AwaitReady(t.Context()))
	w.client, err = client.Dial(w.cluster.Addrs(), w.cluster.Credentials())
	check(t, err)
	t.Cleanup(func() { _ = w.client.Close() })
	effects := httptest.NewServer(w)
	t.Cleanup(effects.Close)
	w.url = effects.URL
	return w
}

// ServeHTTP responds to an effect as its job's test says, and by default with the effect's name.
func (w *world) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	var e effect
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
		http.Error(out, err.Error(), http.StatusBadRequest)
		return
	}
	out.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(out).Encode(w.perform(r.Context(), e))
}

// perform counts an effect, and returns its response.
func (w *world) perform(ctx context.Context, e effect) response {
	reply := succeed(e.Name)
	if found, ok := w.jobs.Load(e.Job); ok {
		j := found.(*job)
		j.mu.Lock()
		j.effects[e.Name] = append(j.effects[e.Name], e)
		n := len(j.effects[e.Name])
		j.mu.Unlock()
		if script := j.scripts[e.Name]; script != nil {
			reply = script(ctx, n)
		}
	}
	return reply
}

func succeed(value any) response {
	text, _ := json.Marshal(value)
	return response{Value: text}
}

// worker is a running worker process.
type worker struct {
	*exec.Cmd
	exited chan struct{}
	output bytes.Buffer
}

// workerCommand starts a worker.
type workerCommand struct{ args, settings []string }

// start starts a worker for a kind. settings override the defaults of its environment.
func (w *world) start(t *testing.T, language, kind string, settings ...string) *worker {
	t.Helper()
	return w.startWorker(t, workerCommand{args: languages()[language]}, kind, settings...)
}

func (w *world) startWorker(t *testing.T, command workerCommand, kind string, settings ...string) *worker {
	t.Helper()
	defaults := []string{"SCENARIO_KIND=" + kind, "SCENARIO_URL=" + w.url, "SCENARIO_LEASE_MS=30000", "SCENARIO_DRAIN_MS=10000"}
	p := w.startCommand(t, command.args, slices.Concat(defaults, command.settings, settings))
	p.logOnFailure(t, kind)
	return p
}

func (p *worker) logOnFailure(t *testing.T, name string) {
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			t.Logf("the %s worker wrote:\n%s", name, &p.output)
		}
	})
}

// startCommand starts a worker with the addresses of the nodes.
func (w *world) startCommand(t *testing.T, command, settings []string) *worker {
	t.Helper()
	var urls []string
	for _, n := range w.cluster.Nodes() {
		urls = append(urls, "http://"+n.HTTPAddr)
	}
	p := &worker{Cmd: exec.Command(command[0], command[1:]...), exited: make(chan struct{})}
	p.Env = append(p.Environ(), "HOLDFAST_ADDRS="+strings.Join(w.cluster.Addrs(), ","), "HOLDFAST_HTTP="+strings.Join(urls, ","))
	p.Env = append(p.Env, settings...)
	p.Stdout, p.Stderr = &p.output, &p.output
	check(t, p.Start())
	go func() {
		defer close(p.exited)
		_ = p.Wait()
	}()
	t.Cleanup(p.kill)
	return p
}

func (p *worker) kill() {
	_ = p.Process.Kill() // it may have exited
	<-p.exited
}

// script decides the response to the nth effect of a name. ctx is canceled if the worker aborts it.
type script func(ctx context.Context, n int) response

type scripts map[string]script

// job is a submitted job, with the effects that it has had.
type job struct {
	*world
	t       *testing.T
	id      string
	scripts scripts

	mu      sync.Mutex
	effects map[string][]effect
}

func (w *world) submit(t *testing.T, kind string, p program, s scripts, options ...work.Option) *job {
	t.Helper()
	return w.submitAs(t, kind+"-"+rand.Text(), kind, p, s, options...)
}

func (w *world) submitAs(t *testing.T, id, kind string, p program, s scripts, options ...work.Option) *job {
	t.Helper()
	j := &job{world: w, t: t, id: id, scripts: s, effects: make(map[string][]effect)}
	w.jobs.Store(j.id, j)
	_, err := work.Submit(t.Context(), w.client, kind, p, append([]work.Option{work.ID(j.id), work.Backoff(milliseconds(10), 0)}, options...)...)
	check(t, err)
	return j
}

func (j *job) made(name string) []effect {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.effects[name])
}

// unmet is the error of a poll. It reads the job's history only if it is printed.
type unmet struct {
	job  *job
	text string
}

func (u unmet) Error() string { return u.text + "; " + u.job.describe() }

// awaitEffect waits for the nth effect of a name.
func (j *job) awaitEffect(name string, n int) effect {
	j.t.Helper()
	nodetest.Eventually(j.t, "the effect "+name, func() error {
		if made := len(j.made(name)); made < n {
			return unmet{j, fmt.Sprintf("it was made %d times, want %d", made, n)}
		}
		return nil
	})
	return j.made(name)[n-1]
}

// await waits until the job's record meets a condition.
func (j *job) await(what string, met func(*registry.ProcessRecord) bool) (record registry.ProcessRecord) {
	j.t.Helper()
	nodetest.Eventually(j.t, what, func() (err error) {
		if record, err = j.client.GetProcess(registry.WithLargeValues(j.t.Context()), j.id); err == nil && !met(&record) {
			err = unmet{j, "it has not happened"}
		}
		return err
	})
	return record
}

func (j *job) record() registry.ProcessRecord {
	j.t.Helper()
	return j.await("the job can be read", func(*registry.ProcessRecord) bool { return true })
}

func (j *job) awaitSuspension() registry.ProcessRecord {
	j.t.Helper()
	return j.await("the job is suspended", func(r *registry.ProcessRecord) bool { return r.Runs.Parked != nil })
}

// ends waits until the job has finished, and checks its state, and its result or failure code.
func (j *job) ends(state registry.ProcessState, want string) registry.ProcessRecord {
	j.t.Helper()
	record := j.await("the job has finished", func(r *registry.ProcessRecord) bool { return r.Status.State.Terminal() })
	output := record.Status.AwaitOutput
	if record.Status.State != state || output.Code != want && !registry.EqualJSON(output.Value, registry.JSON(want)) {
		j.t.Fatalf("want %s with %.300s; %s", state, want, j.describe())
	}
	return record
}

func (j *job) completes(want string) registry.ProcessRecord {
	j.t.Helper()
	return j.ends(registry.StateCompleted, want)
}

func (j *job) countEachEffect() map[string]int {
	j.mu.Lock()
	defer j.mu.Unlock()
	counts := make(map[string]int)
	for name, made := range j.effects {
		counts[name] = len(made)
	}
	return counts
}

// had checks how often each effect was made, and that there was no other.
func (j *job) had(want map[string]int) {
	j.t.Helper()
	if got := j.countEachEffect(); !maps.Equal(got, want) {
		j.t.Errorf("the effects are %v, want %v; %s", got, want, j.describe())
	}
}

// keptKey checks that every run of a step had the same idempotency key.
func (j *job) keptKey(name string) {
	j.t.Helper()
	runs := j.made(name)
	if slices.ContainsFunc(runs, func(e effect) bool { return e.Key != runs[0].Key }) {
		j.t.Errorf("the idempotency key has changed: %+v", runs)
	}
}

// awaitText waits until the job's stream has a chunk with this text.
func (j *job) awaitText(text string) {
	j.t.Helper()
	for chunk, err := range work.Follow(j.t.Context(), j.client, j.id, "out", "") {
		check(j.t, err)
		if chunk.Text == text {
			return
		}
	}
	j.t.Fatalf("the job has not written %q; %s", text, j.describe())
}

// wrote waits until the job has finished, and checks the text of its stream.
func (j *job) wrote(want string) {
	j.t.Helper()
	var text work.Transcript
	for chunk, err := range work.Follow(j.t.Context(), j.client, j.id, "out", "") {
		check(j.t, err)
		text.Add(chunk)
	}
	if text.String() != want || text.Truncated {
		j.t.Errorf("the stream has %q, truncated: %t; want %q", text.String(), text.Truncated, want)
	}
}

func (j *job) signal(name string, value any) {
	j.t.Helper()
	check(j.t, work.Signal(j.t.Context(), j.client, j.id, name, value))
}

func (j *job) events() []registry.ProcessEvent {
	events, _ := registry.Collect(j.t.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return j.client.EventsAfter(ctx, j.id, 0, page)
	})
	return events
}

func (j *job) describe() string {
	record, _ := j.client.GetProcess(j.t.Context(), j.id)
	status, _ := json.Marshal(record.Status)
	runs, _ := json.Marshal(record.Runs)
	text := fmt.Sprintf("%s is %.600s after %.1500s", j.id, status, runs)
	for _, event := range j.events() {
		text += fmt.Sprintf("\n\t%s %.200s", event.ReplayKey, event.Payload)
	}
	return text
}

func ops(list ...op) program { return program{Ops: list} }

func step(name string, inner ...op) op { return op{Op: "step", Name: name, Ops: inner} }

func write(text string) op { return op{Op: "write", Name: text} }

func signalWait(name string) op { return op{Op: "signal", Name: name} }

func scope(name string, inner ...op) op { return op{Op: "scope", Name: name, Ops: inner} }

func parallel(branches ...[]op) op { return op{Op: "parallel", Branches: branches} }

func echo(value string) op { return op{Op: "echo", Value: json.RawMessage(value)} }

func caught(o op) op {
	o.Catch = true
	return o
}

func returns(value string) script {
	return func(context.Context, int) response { return response{Value: json.RawMessage(value)} }
}

// failsFirst fails the first effects of a name.
func failsFirst(times int, code string, final bool) script {
	return func(_ context.Context, n int) response {
		if n <= times {
			return response{Code: code, Final: final}
		}
		return succeed("ok")
	}
}

// gate holds back the first effect of a name until it is opened, or the worker aborts it.
type gate struct{ opened, aborted chan struct{} }

func newGate() gate { return gate{make(chan struct{}), make(chan struct{})} }

func (g gate) then(next script) script {
	return func(ctx context.Context, n int) response {
		if n == 1 {
			select {
			case <-g.opened:
			case <-ctx.Done():
				close(g.aborted)
			}
		}
		return next(ctx, n)
	}
}

func receive(t *testing.T, from <-chan struct{}, what string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	select {
	case <-from:
	case <-ctx.Done():
		t.Fatalf("gave up waiting until %s", what)
	}
}

// concurrently runs subtests that mostly wait, more of them at once than t.Parallel would.
func concurrently(t *testing.T, most int, tests map[string]func(*testing.T)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, most)
	for _, name := range slices.Sorted(maps.Keys(tests)) {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(name, tests[name])
		})
	}
	running.Wait()
}
