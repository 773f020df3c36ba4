package node_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

// teams is a cluster in which the job "order" is granted to a session, and the job "invoice" has
// completed with a private result.
type teams struct {
	*secured
	token func(role registry.Role, kinds ...string) string
	app   *client.Client
}

const privateResult = "private result"

func startTeams(t *testing.T, changes ...func(*node.Config)) *teams {
	t.Parallel()
	s, ctx := &teams{secured: startSecured(t, 1, changes...)}, t.Context()
	s.token, s.app = s.tokens(t), s.dial(t, 0, s.with(t, "worker", certs.RoleApp))
	must(work.Submit(ctx, s.app, "order", nil, work.ID("order"), work.Attempts(1)))
	must(s.app.GrantHandle(ctx, registry.SessionScope{SessionID: "page"}, "order", registry.ProcessHandleDescriptor{}))
	must(work.Submit(ctx, s.app, "invoice", nil, work.ID("invoice"), work.CausedBy("order")))
	lease := must(s.app.Claim(ctx, "invoice", client.LocalOwner("test"), time.Minute))
	if err := lease.CompleteAndRelease(ctx, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`"` + privateResult + `"`)}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *teams) as(t *testing.T, role registry.Role, kinds ...string) *client.Client {
	return s.dial(t, 0, client.WithTLS(client.TLSFiles{CA: s.file("ca")}), client.WithToken(s.token(role, kinds...)))
}

func appendToOrder(ctx context.Context, c *client.Client, eventType, key, payload string) error {
	request := registry.ProcessEventAppendRequest{EventType: eventType, Payload: registry.JSON(payload)}
	if key != "" {
		request.Replay = &registry.Replay{Key: key}
	}
	_, err := c.AppendEvent(ctx, "order", request, nil)
	return err
}

func TestSessionToken_Journal(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	session, submitter := s.as(t, registry.RoleSession), s.as(t, registry.RoleSubmitter)
	const signal, answer = `{"name":"paid","value":1}`, `{"name":"work.answer","value":{"answer":null,"once":1}}`
	for _, event := range [][3]string{
		{work.EventStep, "work.step:1:charge", `{"name":"charge","kind":"result","value":"paid"}`},
		{work.EventStep, "", `{"name":"by hand"}`},
		{work.EventProgress, "", `1`},
		{work.EventSignal, "work.step:1:ship", signal},
		{work.EventSignal, "work.outcome:a/b", signal},
		{work.EventSignal, "work.start:sleep", signal},
		{work.EventSignal, "work.retry:1:ship", signal},
		{work.EventSignal, "work.question:1:approve", signal},
		{work.EventSignal, "work.note:0", signal},
		{work.EventSignal, "work.progress:1:1", signal},
		{registry.EventResumed, "work.outcome:a/c", `{}`},
		{registry.EventResumed, "work.answer:1", answer},
		{work.EventSignal, "work.answer:02", answer},
		{work.EventSignal, "work.answer:3", `{"name":"work.answer","value":{"once":3}}`}, // an expiry
		{work.EventSignal, "work.answer:4", `4`},
	} {
		wantCode(t, fmt.Sprint(event), appendToOrder(ctx, session, event[0], event[1], event[2]), registry.CodePermissionDenied)
		wantCode(t, fmt.Sprint("a submitter: ", event), appendToOrder(ctx, submitter, event[0], event[1], event[2]), registry.CodePermissionDenied)
		if err := appendToOrder(ctx, s.app, event[0], event[1], event[2]); err != nil {
			t.Errorf("an app appends %s: %v", event, err)
		}
	}
	for _, event := range [][2]string{{"", signal}, {"work.sent:request", signal}, {"work.done", signal}} {
		wantCode(t, fmt.Sprint("a submitter: ", event), appendToOrder(ctx, submitter, work.EventSignal, event[0], event[1]), 0)
		if err := appendToOrder(ctx, session, work.EventSignal, event[0], event[1]); err != nil {
			t.Errorf("a session appends %s: %v", event, err)
		}
	}
	wantCode(t, "a submitter answers", appendToOrder(ctx, submitter, work.EventSignal, "work.answer:5", answer), 0)
}

func spawnEntry(child string, detached bool) string {
	return fmt.Sprintf(`{"name":"ship","kind":"spawn","child":%q,"job_kind":"ship","detached":%t}`, child, detached)
}

func TestKindToken_Children(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	shop := s.as(t, registry.RoleApp, "order", "ship")
	for _, event := range [][2]string{
		{"work.start:ship", spawnEntry("invoice", true)},
		{"work.start:ship", spawnEntry("invoice-of-tomorrow", true)},
		{"work.start:ship", `{"kind":"timer","CHILD":"invoice"}`},
		{"work.outcome:ship", `{"kind":"failure","child":"invoice","error":{"message":"x"}}`},
		{"work.step:1:work.await later", `{"name":"work.await later","value":{"type":"cancelled","message":""}}`},
		{"work.step:1:work.await invoice", `{"name":"work.await invoice","value":{"type":"cancelled"}}`},
	} {
		wantCode(t, fmt.Sprint(event), appendToOrder(ctx, shop, work.EventStep, event[0], event[1]), registry.CodePermissionDenied)
	}
	if granted := must(s.as(t, registry.RoleApp, "invoice").HasHandleGrant(ctx, registry.SessionScope{SessionID: "page"}, "order")); granted {
		t.Error("a token for another kind sees the job's grant")
	}
	if result, err := runOrder(t, shop); result != "shipped" {
		t.Errorf("a child of its own: %q, %v", result, err)
	}
}

// runOrder runs a Go worker until the job "order" has returned the result of its child, or an attempt has failed.
func runOrder(t *testing.T, c *client.Client) (string, error) {
	ctx, stop := context.WithCancelCause(t.Context())
	w := work.NewWorker(c, work.WithObserver(func(s work.Settled) {
		if s.Outcome == work.OutcomeRetried { // an outdated journal would wait for an older worker
			job, err := c.GetProcess(ctx, s.JobID)
			stop(errors.Join(err, fmt.Errorf("an attempt has failed: %+v", job.Runs.LastFailure)))
		}
	}))
	work.Handle(w, "ship", func(context.Context, *work.Run, any) (string, error) { return "shipped", nil })
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (string, error) {
		return work.Spawn[string](ctx, run, "ship", "ship", nil).Await(ctx)
	})
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	result, err := work.Await[string](ctx, c, "order")
	err = errors.Join(err, context.Cause(ctx))
	stop(nil)
	<-stopped
	return result, err
}

// TestForgedChild has a journal as a released version accepted it from a session token.
func TestForgedChild(t *testing.T) {
	for _, detached := range []bool{false, true} {
		forge := func(t *testing.T) *teams {
			s := startTeams(t)
			err := appendToOrder(t.Context(), s.app, work.EventStep, "work.start:ship", spawnEntry("invoice", detached))
			if !detached {
				err = errors.Join(err, appendToOrder(t.Context(), s.app, work.EventStep, "work.outcome:ship", `{"name":"ship","kind":"joined"}`))
			}
			return must(s, err)
		}
		t.Run(fmt.Sprint("Go worker, detached ", detached), func(t *testing.T) {
			result, err := runOrder(t, forge(t).app)
			if err == nil || !strings.Contains(err.Error(), "this job has not spawned it") {
				t.Errorf("the job returned %q, %v", result, err)
			}
		})
		t.Run(fmt.Sprint("job API, detached ", detached), func(t *testing.T) {
			s, ctx := forge(t), t.Context()
			jobs := pb.NewJobsClient(s.certified(t, certs.RoleApp).Conn)
			polled := must(jobs.PollJobs(ctx, &pb.PollJobsRequest{Worker: &pb.JobWorker{Id: "w", Kinds: []string{"order"}}, PollId: "1", Limit: 1, LeaseMs: 60_000}))
			advance := &pb.JobAdvance{Lease: polled.Attempts[0].Lease, Waits: []*pb.JobWait{{Path: "ship"}}}
			advanced := must(jobs.AdvanceJobs(ctx, &pb.AdvanceJobsRequest{Attempts: []*pb.JobAdvance{advance}}))
			if seen := fmt.Sprint(polled, advanced); strings.Contains(seen, privateResult) {
				t.Errorf("the worker got %s", seen)
			}
		})
	}
}

func TestKindToken_SerialKeys(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	mail := s.as(t, registry.RoleApp, "mail")
	long := strings.Repeat("é", 100) // which a key has escaped, and therefore hashed
	hashed := func(kind string) string {
		return fmt.Sprintf("schedule/%x", sha256.Sum256([]byte("schedule/"+kind+"/"+strings.Repeat("%C3%A9", 100))))
	}
	for key, want := range map[string]registry.Code{
		"schedule/invoice/run": registry.CodePermissionDenied,
		"schedule/mailer/run":  registry.CodePermissionDenied,
		hashed("invoice"):      registry.CodePermissionDenied,
		hashed("mail"):         0,
		"schedule/mail/run":    0,
		"schedule/nightly":     0,
		"customer/7":           0,
	} {
		_, err := work.Submit(ctx, mail, "mail", nil, work.Serial(key), work.ID(long+"-20260101T000000Z-retry-1-"+key))
		wantCode(t, "a job with "+key, err, want)
		job := registry.ProcessRegistration{
			ID: "digest", Identity: registry.ProcessIdentity{Kind: "mail"}, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("null")},
			Disposition: registry.Rerunnable, Serial: &registry.SerialKey{Key: key},
		}
		spec := registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "@daily", Registration: job}}}
		if key != hashed("mail") {
			_, err = mail.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: spec, Worker: "w", TTLMs: 60_000})
			wantCode(t, "a schedule with "+key, err, want)
		}
		_, err = work.Submit(ctx, s.app, "mail", nil, work.Serial(key))
		wantCode(t, "a job of an unlimited app with "+key, err, 0)
	}
}
