package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

// These are the locks of a [lockScene].
const (
	heldLock       = "locks/held"
	freeLock       = "locks/free"
	heldSlot       = "locks/gpus/slot-0"
	lockOfJobKind  = "locks/email"
	registeredLock = "locks/backups"
	evictedLock    = "locks/evicted"
	expiredLock    = "locks/expired"
)

// lockAdvice is in the error of everything that takes a lock for a job.
const lockAdvice = "lease release --force"

// lockScene is a node that has locks in every state, and no jobs.
type lockScene struct {
	*desk
	client *client.Client
	url    string
	// leases has the name of each lock, and the lease of its last holder.
	leases map[string]registry.ProcessLease
}

func newLockScene(t *testing.T) *lockScene {
	cluster := nodetest.Start(t, 1, func(c *node.Config) { c.HTTPAddr = "127.0.0.1:0" })
	c, err := client.Dial(cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	s := &lockScene{desk: newDesk(t), client: c, url: "http://" + cluster.Nodes[0].HTTPAddr(), leases: make(map[string]registry.ProcessLease)}
	s.env["HOLDFAST_ADDRS"] = cluster.Addrs()[0]
	s.server = struct {
		sharedClient
		remote.Streams
	}{sharedClient{c, s.desk}, c}

	s.must("limit", "set", "kind/email", "--concurrency", "1")
	s.must("process", "register", "--id", registeredLock, "--disposition", "externally_owned", "--input", `{"type":"external","metadata":{"team":"storage"}}`)
	for _, name := range []string{heldLock, freeLock, registeredLock, evictedLock} {
		s.acquire(registry.LockRequest{Name: name})
	}
	s.acquire(registry.LockRequest{Name: "locks/gpus", Slots: 1})
	s.acquire(registry.LockRequest{Name: lockOfJobKind, Kind: "email"})
	s.must("lease", "release", freeLock, "--lease-token", s.leases[freeLock].LeaseToken)
	// A job would need attention after so many failed attempts.
	for range 4 {
		s.must("lease", "release", "--force", evictedLock)
		s.acquire(registry.LockRequest{Name: evictedLock})
	}
	s.acquire(registry.LockRequest{Name: expiredLock, TTLMs: 100})
	nodetest.Eventually(t, "the lease has expired", func() error {
		record, err := c.GetProcess(t.Context(), expiredLock)
		if err == nil && record.Runs.LastFailure == nil {
			return errors.New("it has not")
		}
		return err
	})
	return s
}

func (s *lockScene) acquire(request registry.LockRequest) {
	s.t.Helper()
	request.Register, request.WaitMs = true, registry.MaxLockWaitMs
	request.Owner = registry.LeaseOwnerIdentity{
		OwnerID: "host-a", IncarnationID: rand.Text(),
		Liveness: registry.LeaseOwnerLiveness{Kind: registry.LivenessLocalProcess, HostID: "h", BootID: "b", PID: 1, ProcessStart: "1"},
	}
	if request.TTLMs == 0 {
		request.TTLMs = uint64(time.Hour.Milliseconds())
	}
	outcome, err := s.client.AcquireLock(s.t.Context(), request)
	if err != nil || outcome.Acquired == nil {
		s.t.Fatalf("acquiring %s returned %+v, %v", request.Name, outcome, err)
	}
	s.leases[outcome.Acquired.ProcessID] = *outcome.Acquired
}

func (s *lockScene) names() []string { return slices.Sorted(maps.Keys(s.leases)) }

// state describes all that a call could have changed about the locks.
func (s *lockScene) state() (text string) {
	for _, name := range s.names() {
		text += s.must("process", "get", name, "--output", "json") + s.must("event", "list", name, "--output", "json")
	}
	return text
}

// output returns all that a command has printed.
func (s *lockScene) output(command string) (code int, text string) {
	got := s.run(strings.Fields(command)...)
	return got.code, got.stdout + got.stderr
}

// fetch returns the body of a response, whatever its status.
func (s *lockScene) fetch(method, path, body string) string {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

// The console's pages need a browser, so their part is in console.TestLocks.
func TestJobs_LeaveOutLocks(t *testing.T) {
	t.Parallel()
	s := newLockScene(t)
	before := s.state()
	for _, part := range []struct {
		name string
		run  func(*testing.T, *lockScene)
	}{
		{"job commands", testJobCommandsWithLocks},
		{"lists and counts", testListsWithLocks},
		{"bulk operations", testBulksWithLocks},
		{"the Jobs service", testJobsServiceWithLocks},
		{"package work", testPackageWorkWithLocks},
		{"metrics and statistics", testMetricsWithLocks},
		{"the registry's commands", testRegistryCommandsReachLocks},
		{"a concurrency limit", testLimitWithLocks},
	} {
		t.Run(part.name, func(sub *testing.T) {
			s.t = sub
			part.run(sub, s)
			if after := s.state(); after != before {
				sub.Errorf("the locks have changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}

func testJobCommandsWithLocks(t *testing.T, s *lockScene) {
	// These are the arguments with which each subcommand names a lock.
	uses := map[string][]string{
		"answer":    {"LOCK true", "LOCK true --number 1"},
		"await":     {"LOCK"},
		"budget":    {"LOCK", "LOCK --add tokens=1"},
		"cancel":    {"LOCK", "LOCK --force", "LOCK --tree --wait", "LOCK --failure-handler"},
		"check":     nil,
		"continue":  {"LOCK", "LOCK --dry-run"},
		"get":       {"LOCK", "LOCK --output json"},
		"history":   {"LOCK", "LOCK --output json"},
		"list":      nil,
		"logs":      {"LOCK", "LOCK --follow"},
		"outdated":  nil,
		"questions": {"LOCK"},
		"release":   {"LOCK", "LOCK --held", "LOCK --lenient"},
		"restart":   {"LOCK", "LOCK --dry-run"},
		"retry":     {"LOCK"},
		"signal":    {"LOCK approve"},
		"submit":    {"email --id LOCK", "external --id LOCK --wait"},
		"tree":      {"LOCK"},
		"value":     {"LOCK input", "LOCK result", "LOCK 1"},
	}
	commands := new(app).rootCommand().Commands()
	job := commands[slices.IndexFunc(commands, func(cmd *cobra.Command) bool { return cmd.Name() == "job" })]
	for _, cmd := range job.Commands() {
		arguments, known := uses[cmd.Name()]
		if !known {
			t.Errorf("add job %s to this test", cmd.Name())
		}
		want := lockAdvice
		if cmd.Name() == "submit" {
			want = "is the name of a lock"
		}
		for _, args := range arguments {
			for _, name := range s.names() {
				command := fmt.Sprintf("job %s %s --timeout 20s", cmd.Name(), strings.ReplaceAll(args, "LOCK", name))
				if code, text := s.output(command); code != cmdline.ExitError || !strings.Contains(text, want) || strings.Contains(text, "job get") {
					t.Errorf("%s exits with %d: %s", command, code, text)
				}
			}
		}
	}
}

func testListsWithLocks(t *testing.T, s *lockScene) {
	for _, command := range []string{
		"job list", "job list --status any", "job list --stuck", "job list --kind email", "job list --code " + registry.FailureLeaseExpired,
		"job list --output json", "job list --output jsonl", "job list --output csv", "job questions",
		"queue", "queue --output json", "worker list", "worker list --output json", "schedule list", "bulk list", "cluster status", "cluster status --output json",
	} {
		code, text := s.output(command)
		if code != cmdline.ExitOK || regexp.MustCompile(`locks[/:]|email|external|attention`).MatchString(text) {
			t.Errorf("%s exits with %d: %s", command, code, text)
		}
	}
	if _, text := s.output("job check --kind email --kind external -- holdfast-no-such-worker"); !strings.Contains(text, "checking 0 unfinished jobs") {
		t.Errorf("job check has found something to check: %s", text)
	}
	for _, typed := range []string{"job get", "job cancel", "job submit", "job list --kind", "worker run"} {
		if got := s.run(append(strings.Fields("__complete "+typed), "")...); !strings.HasPrefix(got.stdout, ":") {
			t.Errorf("the completions of %s are %s", typed, got.stdout)
		}
	}
}

func testBulksWithLocks(t *testing.T, s *lockScene) {
	for i, command := range []string{"job cancel", "job release", "process cancel"} {
		s.sees(command+" --id-prefix locks/ --dry-run", "0 of 0")
		s.sees(command+" --id-prefix locks/", "started bulk operation")
		if code, text := s.output(fmt.Sprint("bulk show --wait ", i+1)); code != cmdline.ExitOK || !strings.Contains(text, "0 of 0") {
			t.Errorf("the bulk operation of %s ends with %d: %s", command, code, text)
		}
	}
	s.sees("job release --held --id-prefix locks/", "released 0 jobs")
}

func testJobsServiceWithLocks(t *testing.T, s *lockScene) {
	const host = `"kind": "local_process", "host_id": "h", "boot_id": "b", "process_start": "1"`
	const worker = `"worker": {"id": "w", "kinds": ["email", "external"], "liveness": {` + host + `, "pid": 2}}`
	const isLock, lost = "is the name of a lock", `"state":"lost"`
	// A call without a request cannot name or return a process.
	calls := map[string]struct{ request, want string }{
		"SubmitJobs":        {`{"jobs": [{"kind": "email", "id": LOCK}]}`, isLock},
		"SignalOrSubmitJob": {`{"job": {"kind": "email", "id": LOCK, "unique": {"key": "k"}}, "name": "go"}`, "AlreadyExists"},
		"GetJob":            {`{"job_id": LOCK}`, lockAdvice},
		"AwaitJob":          {`{"job_id": LOCK, "wait_ms": 20000}`, lockAdvice},
		"AwaitJobs":         {`{"job_ids": [LOCK], "wait_ms": 20000}`, lockAdvice},
		"SignalJob":         {`{"job_id": LOCK, "name": "go"}`, lockAdvice},
		"AnswerJob":         {`{"job_id": LOCK, "value": true}`, lockAdvice},
		"CancelJob":         {`{"job_id": LOCK}`, lockAdvice},
		"RetryJob":          {`{"job_id": LOCK}`, lockAdvice},
		"ReadJournal":       {`{"job_id": LOCK}`, lockAdvice},
		"ReadStream":        {`{"job_id": LOCK, "stream": "log"}`, lockAdvice},
		"CreateStreamToken": {`{"job_id": LOCK, "stream": "log"}`, lockAdvice},
		"WriteStreams":      {`{"writes": [{"lease": LEASE, "sequence": 1, "texts": [{"stream": "log", "source": "/1", "text": "a"}]}]}`, `"rejected"`},
		"HeartbeatJobs":     {`{` + worker + `, "leases": [LEASE], "lease_ms": 1000}`, lost},
		"AdvanceJobs":       {`{"attempts": [{"lease": LEASE, "records": [{"path": "a", "result": 1}]}]}`, lost},
		"FinishJobs":        {`{"attempts": [{"lease": LEASE, "result": 1}]}`, lost},
		"PollJobs":          {`{` + worker + `, "poll_id": "p", "lease_ms": 1000, "repeat": true}`, `"attempts":[]`},
		"ReclaimJobs":       {`{` + worker + `, "dead": [{` + host + `, "pid": 1}]}`, `"reclaimed":0`},
		"ScheduleJobs":      {},
		"BeginUpload":       {},
		"SkipTime":          {},
	}
	for _, method := range pb.Jobs_ServiceDesc.Methods {
		call, known := calls[method.MethodName]
		if !known {
			t.Errorf("add %s to this test", method.MethodName)
		}
		if call.request == "" {
			continue
		}
		for name, lease := range s.leases {
			request := strings.NewReplacer(
				"LOCK", fmt.Sprintf("%q", name),
				"LEASE", fmt.Sprintf(`{"job_id": %q, "token": %q, "fencing_token": %d}`, name, lease.LeaseToken, lease.FencingToken),
			).Replace(call.request)
			if got := s.fetch(http.MethodPost, "/api/v1/"+method.MethodName, request); !strings.Contains(got, call.want) {
				t.Errorf("%s %s returns %s", method.MethodName, request, got)
			}
		}
	}
	for _, independent := range []bool{false, true} {
		request := fmt.Sprintf(`{"jobs": [{"kind": "email", "id": %q}, {"kind": "email", "id": %q}], "independent": %t}`, heldLock, freeLock, independent)
		if got := s.fetch(http.MethodPost, "/api/v1/SubmitJobs", request); !strings.Contains(got, isLock) {
			t.Errorf("SubmitJobs %s returns %s", request, got)
		}
	}
	if got := s.fetch(http.MethodGet, "/api/v1/FollowStream?stream=log&job_id="+heldLock, ""); !strings.Contains(got, lockAdvice) {
		t.Errorf("FollowStream returns %s", got)
	}
}

func firstError[T any](items iter.Seq2[T, error]) error {
	for _, err := range items {
		return err
	}
	return nil
}

func errorOf[T any](_ T, err error) error { return err }

func testPackageWorkWithLocks(t *testing.T, s *lockScene) {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	c := s.client
	calls := map[string]func(id string) error{
		"Status":      func(id string) error { return errorOf(work.Status(ctx, c, id)) },
		"Watch":       func(id string) error { return firstError(work.Watch(ctx, c, id)) },
		"Await":       func(id string) error { return errorOf(work.Await[any](ctx, c, id)) },
		"AwaitTree":   func(id string) error { return errorOf(work.AwaitTree(ctx, c, id)) },
		"Signal":      func(id string) error { return work.Signal(ctx, c, id, "go", nil) },
		"Answer":      func(id string) error { return work.Answer(ctx, c, id, 1, true) },
		"Cancel":      func(id string) error { return work.Cancel(ctx, c, id, "") },
		"RaiseBudget": func(id string) error { return work.RaiseBudget(ctx, c, id, work.Units{"tokens": 1}) },
		"Follow":      func(id string) error { return firstError(work.Follow(ctx, c, id, "log", "")) },
		"StreamToken": func(id string) error { return errorOf(work.StreamToken(ctx, c, id, "log", 0)) },
	}
	var calling sync.WaitGroup
	for function, call := range calls {
		for name := range s.leases {
			calling.Go(func() {
				if err := call(name); !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), lockAdvice) {
					t.Errorf("%s of %s returns %v", function, name, err)
				}
			})
		}
	}
	calling.Wait()
	for job, err := range work.List(ctx, c, registry.ProcessListFilter{Status: registry.StatusAny}) {
		t.Errorf("List yields %q, %v", job.ID, err)
	}
	if _, err := work.Submit(ctx, c, "email", nil, work.ID(heldLock)); !errors.Is(err, registry.ErrAlreadyExists) || !strings.Contains(err.Error(), "is the name of a lock") {
		t.Errorf("Submit returns %v", err)
	}
}

func testMetricsWithLocks(t *testing.T, s *lockScene) {
	metrics := s.fetch(http.MethodGet, "/metrics", "")
	if ofKinds := regexp.MustCompile(`(?m)^holdfast_.*kind="(email|external)".*$`).FindAllString(metrics, -1); len(ofKinds) > 0 {
		t.Errorf("these metrics have the kinds of locks: %q", ofKinds)
	}
	for _, want := range []string{"holdfast_locks_held 5", "holdfast_leases_live 0", "holdfast_leases_expired 0", `holdfast_limit_running{key="kind/email"} 0`} {
		if !strings.Contains(metrics, "\n"+want+"\n") {
			name, _, _ := strings.Cut(want, " ")
			t.Errorf("want %s, got %q", want, regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(name)+`.*$`).FindString(metrics))
		}
	}
	activity, err := s.client.Activity(t.Context(), uint64(time.Hour.Milliseconds()))
	var counted uint64
	for _, kind := range activity.Kinds {
		for _, point := range kind.Points {
			counted += point.Submitted + point.Ended + point.Waiting
		}
	}
	// registeredLock was no lock yet when it was registered.
	if err != nil || counted != 1 {
		t.Errorf("the activity counts %d jobs: %v", counted, err)
	}
}

func testRegistryCommandsReachLocks(t *testing.T, s *lockScene) {
	for _, name := range s.names() {
		for _, command := range []string{"process list", "lock list", "process get " + name, "__complete lease get " + name, "__complete process get " + name} {
			if code, text := s.output(command); code != cmdline.ExitOK || !strings.Contains(text, name) {
				t.Errorf("%s exits with %d: %s", command, code, text)
			}
		}
		s.must("lease", "get", name)
		s.must("grant", "list", "--process", name)
	}
	s.lacks("process list", "backing off", "retry", "running")
	s.lacks("process list --stuck", "locks/")
	if code, text := s.output("process cancel --force " + heldLock); code == cmdline.ExitOK || !strings.Contains(text, lockAdvice) {
		t.Errorf("a forced cancellation of a held lock exits with %d: %s", code, text)
	}
}

func testLimitWithLocks(t *testing.T, s *lockScene) {
	s.must("job", "submit", "email", "--id", "mail-1")
	s.sees("queue", "email 1 0 0 0")
	s.sees("lease next --kind email --owner worker --ttl 1m", "mail-1")
}

func TestProcessRetry_RejectsAFinishedLock(t *testing.T) {
	t.Parallel()
	s := newLockScene(t)
	s.must("lease", "release", "--force", heldLock)
	s.sees("process cancel "+heldLock, "is a lock")
	s.must("process", "cancel", "--force", heldLock)
	if code, text := s.output("process retry " + heldLock); code == cmdline.ExitOK || !strings.Contains(text, "process prune") {
		t.Errorf("the retry exits with %d: %s", code, text)
	}
}
