package jobapi_test

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

func TestSubmitJobs_RegistersTheSameAsGo(t *testing.T) {
	a := start(t, 3, nil)
	a.twice("SubmitJobs", `{"jobs": [{"kind": "job", "id": "plain", "input": {"n": 9007199254740993}}, {"kind": "job", "id": "full", "priority": 3,
		"attempts": 0, "backoff": {"first_ms": 5, "longest_ms": 50}, "attempt_timeout_ms": 1000, "timeout_ms": 600000, "cleanup_timeout_ms": 3000,
		"not_before": {"after_ms": 60000}, "once": true, "labels": {"b": "2", "a": "1"}, "limit_keys": ["k"], "serial": {"key": "s"}, "caused_by": "plain"}]}`,
	).has(`{"jobs": [{"id": "plain", "state": "running", "duplicate": false}, {"id": "full", "labels": {"a": "1", "b": "2"}}]}`)
	for id, options := range map[string][]work.Option{"plain": nil, "full": {
		work.Priority(3), work.Attempts(0), work.Backoff(5*time.Millisecond, 50*time.Millisecond), work.AttemptTimeout(time.Second), work.Timeout(10 * time.Minute),
		work.CleanupTimeout(3 * time.Second), work.After(time.Minute), work.Once(), work.Label("a", "1"), work.Label("b", "2"), work.LimitKeys("k"), work.Serial("s"), work.CausedBy("plain"),
	}} {
		got := a.record(id).ProcessRegistration
		job, err := work.Submit(t.Context(), a.registry, "job", got.Input.Metadata, options...)
		check(t, err)
		want := a.record(job.ID).ProcessRegistration
		want.ID = id
		gotText, _ := got.MarshalJSON()
		wantText, _ := want.MarshalJSON()
		if !registry.EqualJSON(gotText, wantText) {
			t.Errorf("got %s\nwant %s", gotText, wantText)
		}
	}
	a.get("plain").has(`{"input": {"n": 9007199254740993}, "result": null}`)
	a.call("SubmitJobs", `{"jobs": [{"kind": "job", "id": "plain", "input": 2}]}`).has(`{"code": "AlreadyExists", "definite": true}`)
	a.twice("SubmitJobs", `{"jobs": [{"kind": "job", "id": "u1", "unique": {"key": "u"}}, {"kind": "job", "id": "u2", "unique": {"key": "u"}}]}`).
		has(`{"jobs": [{"id": "u1", "duplicate": false}, {"id": "u1", "duplicate": true}]}`)
}

func TestJobs_InvalidRequestChangesNothing(t *testing.T) {
	a := start(t, 1, nil)
	for _, method := range pb.Jobs_ServiceDesc.Methods {
		if r := a.call(method.MethodName, `{}`).has(`{"code": "InvalidArgument"}`); r.at("field").value == nil {
			t.Errorf("%s names no field: %s", method.MethodName, r)
		}
	}
	for job, field := range map[string]string{
		`{}`:                               "jobs[1].kind",
		`{"kind": "job", "priority": 256}`: "jobs[1].policy.priority",
		`{"kind": "job", "input": "` + strings.Repeat("x", registry.MaxJSONBytes) + `"}`: "jobs[1].input",
	} {
		a.call("SubmitJobs", `{"jobs": [{"kind": "job", "id": "first"}, %s]}`, job).has(`{"field": %q, "definite": true}`, field)
	}
	a.get("first").has(`{"code": "NotFound"}`)
	a.call("SubmitJobs", `{"jobs": [{"kind": "a"}, {"kind": "b"}], "wait_ms": 1}`).has(`{"field": "wait_ms"}`)
	a.call("AwaitJob", `{"job_id": "first", "wait_ms": 60001}`).has(`{"field": "wait_ms"}`)
	waits := `""` + strings.Repeat(`, ""`, 25_000)
	for method, attempt := range map[string]string{
		"AdvanceJobs": `{"records": [{"path": "a", "result": 1, "undelivered": [%s]}]}`,
		"FinishJobs":  `{"result": 1, "undelivered": [%s]}`,
	} {
		r := a.call(method, `{"attempts": [`+attempt+`]}`, waits).has(`{"code": "InvalidArgument"}`)
		if !strings.Contains(r.String(), "undelivered has 25001 entries") {
			t.Errorf("%s accepts too many waits: %s", method, r)
		}
	}
}

func TestSubmitJobs_AwaitsASingleJob(t *testing.T) {
	a := start(t, 3, nil)
	result := make(chan []byte)
	go func() {
		text, _ := a.post(t.Context(), "SubmitJobs", `{"jobs": [{"kind": "job", "id": "j"}], "wait_ms": 60000}`)
		result <- text
	}()
	x := a.poll()
	a.call("AwaitJob", `{"job_id": "j", "wait_ms": 1}`).has(`{"state": "running"}`)
	x.finish(`"result": 7`).has(`{"state": "ended"}`)
	reply{t, decode(t, string(<-result))}.has(`{"jobs": [{"state": "completed", "result": 7}]}`)
	a.call("AwaitJob", `{"job_id": "j", "wait_ms": 60000}`).has(`{"state": "completed", "result": 7, "attempts": 1}`)
}

func TestSignalJob_RepeatArrivesOnce(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	const signal = `{"job_id": "j", "name": "go", "value": 1, "request_id": "r"}`
	a.twice("SignalJob", signal).has(`{"code": null}`)
	a.call("SignalJob", `{"job_id": "j", "name": "go", "value": 2, "request_id": "r"}`).has(`{"code": "ReplayConflict"}`)
	x := a.poll()
	x.advance(`"records": [{"path": "a", "signal": "go"}, {"path": "b", "signal": "go"}], "waits": [{"path": "a"}, {"path": "b"}]`).has(`{"offers": [{"path": "a", "value": 1}]}`)
	x.finish(`"result": null`)
	a.call("SignalJob", signal).has(`{"code": null}`)
	a.call("SignalJob", `{"job_id": "j", "name": "go", "request_id": "other"}`).has(`{"code": "Terminal"}`)
}

// Covers G24.
func TestAnswerJob_RepeatAnswersOneQuestion(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	const answer = `{"job_id": "j", "value": true, "request_id": "r"}`
	a.call("AnswerJob", answer).has(`{"code": "ReplayConflict"}`)
	x := a.poll()
	first := x.advance(`"records": [{"path": "a", "question": true}]`).at("recorded", 0, "number")
	a.call("AnswerJob", answer).has(`{"number": %s}`, first)
	x.advance(`"records": [{"path": "b", "question": true}, {"path": "c", "question": true}]`)
	a.call("AnswerJob", answer).has(`{"number": %s}`, first)
	a.get("j").has(`{"questions": [{"name": "b", "deadline_ms": 0}, {"name": "c"}]}`)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`).has(`{"code": "InvalidArgument", "field": "name"}`)
	a.call("AnswerJob", `{"job_id": "j", "value": true, "number": %s}`, first).has(`{"code": "ReplayConflict"}`)
	a.call("AnswerJob", `{"job_id": "j", "name": "c"}`).has(`{"code": null}`)
	a.get("j").has(`{"questions": [{"name": "b"}]}`)
}

func TestScheduleJobs_DeclaresSchedules(t *testing.T) {
	a := start(t, 1, nil)
	const schedule = `{"name": "tick", "cron": %q, "job": {"kind": "job", "input": 5}, "overlap": "skip"}`
	a.twice("ScheduleJobs", `{"worker_id": "w", "schedules": [`+schedule+`, `+schedule+`]}`, "0 3 1 1 *", "@every 1s").has(`{"warnings": []}`)
	a.poll().has(`{"input": 5}`)
	a.call("ScheduleJobs", `{"worker_id": "w", "schedules": [`+schedule+`]}`, "every day").has(`{"code": "InvalidArgument"}`)
	a.call("ScheduleJobs", `{"worker_id": "w", "schedules": [`+schedule+`, {"name": "tick", "cron": "@daily", "job": {"kind": "job"}}]}`, "@hourly").has(`{"field": "schedules[1].name"}`)
}

func TestSetSchedule_AcceptsAListedSchedule(t *testing.T) {
	a := start(t, 1, nil)
	a.call("ScheduleJobs", `{"worker_id": "w", "schedules": [{"name": "s", "cron": "@yearly", "job": {"kind": "job"}}]}`)
	spec := a.call("ListSchedules", `{}`).at("schedules", 0, "spec")
	spec.has(`{"overlap": "unspecified"}`)
	a.call("SetSchedule", `{"spec": %s}`, spec).has(`{"code": null}`)
}

// startWithTLS returns an API without a token, an operator's client, and the path of the CA.
func startWithTLS(t *testing.T, changes ...func(*node.Config)) (*api, *client.Client, string) {
	authority, err := certs.NewAuthority()
	check(t, err)
	dir := t.TempDir()
	ca := filepath.Join(dir, "ca.pem")
	check(t, authority.Pair().Create(ca, filepath.Join(dir, "ca-key.pem")))
	issue := func(name, role string) certs.Files {
		files := certs.Files{CA: ca, Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+"-key.pem")}
		pair, err := authority.Issue(certs.Subject{Name: name, Role: role}, []string{"127.0.0.1"}, time.Hour)
		check(t, err)
		check(t, pair.Create(files.Cert, files.Key))
		return files
	}
	a := start(t, 3, func(c *node.Config) {
		c.TLS = issue(c.ID, certs.RoleNode)
		for _, change := range changes {
			change(c)
		}
	})
	operator, err := client.Dial(a.nodes.Addrs(), client.WithTLS(client.TLSFiles(issue("operator", "operator"))))
	check(t, err)
	t.Cleanup(func() { _ = operator.Close() })
	source, err := certs.Open(certs.Files{CA: ca})
	check(t, err)
	a.url, a.http.Transport = strings.Replace(a.url, "http", "https", 1), &http.Transport{TLSClientConfig: &tls.Config{RootCAs: source.Roots()}}
	return a, operator, ca
}

func TestToken_IsLimitedToItsKinds(t *testing.T) {
	a, operator, ca := startWithTLS(t)
	a.get("j").has(`{"code": "Unauthenticated"}`)
	var err error
	a.token, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: "jobs", Role: registry.RoleApp, Kinds: []string{"job"}, TTLMs: 3_600_000})
	check(t, err)
	_, err = work.Submit(t.Context(), operator, "secret", 1, work.ID("secret"))
	check(t, err)

	a.http.Timeout = 45 * time.Second // a forbidden poll must not wait
	for method, body := range map[string]string{
		"SubmitJobs": `{"jobs": [{"kind": "secret"}]}`, "GetJob": `{"job_id": "secret"}`, "AwaitJob": `{"job_id": "secret"}`, "ReadJournal": `{"job_id": "secret"}`,
		"SignalJob": `{"job_id": "secret", "name": "go"}`, "AnswerJob": `{"job_id": "secret"}`, "CancelJob": `{"job_id": "secret"}`,
		"RetryJob":      `{"job_id": "secret"}`,
		"PollJobs":      `{"worker": {"id": "w", "kinds": ["secret and idle"]}, "poll_id": "p", "limit": 1, "lease_ms": 1000, "wait_ms": 60000}`,
		"HeartbeatJobs": `{"worker": {"id": "w", "kinds": ["secret"]}}`,
		"ScheduleJobs":  `{"worker_id": "w", "schedules": [{"name": "s", "cron": "@daily", "job": {"kind": "secret"}}]}`,
	} {
		if r := a.call(method, "%s", body); r.at("code").value != "PermissionDenied" {
			t.Errorf("%s returned %s", method, r)
		}
	}
	a.submit("j", `, "attempts": 1`)
	x := a.poll()
	x.heartbeat(600000).has(`{"state": "running"}`)
	x.advance(`"records": [{"path": "step", "result": 1}]`).has(`{"state": "running"}`)
	// The finished step beside the child is stored, but not the one around it.
	x.advance(`"records": [{"path": "outer/child", "spawn": {"job": {"kind": "secret"}}}, {"path": "outer", "result": 2}, {"path": "beside", "result": 3}]`)
	a.call("AwaitJob", `{"job_id": "j", "wait_ms": 30000}`).has(`{"state": "failed", "failures": 1, "error": {"code": "spawn_denied"}}`)
	a.call("ReadJournal", `{"job_id": "j"}`).has(`{"journal": [{"path": "step"}, {"path": "beside"}]}`)

	asToken, err := client.Dial(a.nodes.Addrs(), client.WithTLS(client.TLSFiles{CA: ca}), client.WithToken(a.token))
	check(t, err)
	defer asToken.Close()
	w := work.NewWorker(asToken, work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
		return work.Spawn[any](ctx, run, "child", "secret", nil).Await(ctx)
	})
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	working.Go(func() { _ = w.Run(ctx) })
	a.submit("go", `, "attempts": 1`)
	a.call("AwaitJob", `{"job_id": "go", "wait_ms": 30000}`).has(`{"state": "failed", "failures": 1, "error": {"code": "spawn_denied"}}`)
	stop()
	working.Wait()
	if counts, err := operator.WorkCounts(t.Context()); err != nil || len(counts) != 1 || counts[0].Ready != 1 {
		t.Errorf("the unfinished jobs are %+v, %v", counts, err)
	}

	// A worker with wider rights runs an at-most-once child that the token cannot see.
	narrow := a.token
	a.token, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: "all", Role: registry.RoleApp, TTLMs: 3_600_000})
	check(t, err)
	a.submit("order", `, "attempts": 1`)
	x = a.poll()
	x.advance(`"records": [{"path": "pay", "spawn": {"job": {"kind": "payment", "once": true}}}]`)
	polled := a.call("PollJobs", `{"worker": {"id": "w", "kinds": ["payment"]}, "poll_id": "payment", "limit": 1, "lease_ms": 600000, "wait_ms": 30000, "repeat": true}`)
	payment := attempt{a, polled.at("attempts", 0)}
	payment.advance(`"records": []`)
	payment.finish(`"failure": {"code": "down", "message": "no"}`)
	x.finish(`"failure": {"code": "down", "message": "no"}`)
	a.call("AwaitJob", `{"job_id": "order", "wait_ms": 30000}`).has(`{"state": "failed"}`)
	a.token = narrow
	a.call("RetryJob", `{"job_id": "order"}`).has(`{"code": "InvalidArgument", "field": "include_once", "process_id": "order"}`)

	_, err = work.Submit(t.Context(), operator, "secret", 1, work.ID("order-retry-1"))
	check(t, err)
	a.call("RetryJob", `{"job_id": "order", "include_once": true}`).has(`{"job": {"id": "order-retry-2"}}`)

	cli := jobs.Retry{Registry: asToken, Again: true}
	cli.Register = func(ctx context.Context, job registry.ProcessRegistration, _ []string) (registry.ProcessRecord, error) {
		return asToken.RegisterProcess(ctx, job)
	}
	if _, err := cli.Do(t.Context(), "order"); err == nil || registry.AsError(err).Fields.Field != "include_once" {
		t.Errorf("the CLI does not ask for include_once: %v", err)
	}
}
