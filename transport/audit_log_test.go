package transport

import (
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func TestTheAuditHasWhatPeopleAskAbout(t *testing.T) {
	var out strings.Builder
	audit := auditLog{logger: slog.New(slog.NewTextHandler(&out, nil))}
	worker, operator := &registry.Caller{Name: "token/mailer", Role: registry.RoleApp}, &registry.Caller{Name: "certificate/ann", Role: registry.RoleOperator}
	// write returns the lines that came of so many writes.
	write := func(times int, caller *registry.Caller, err error) string {
		out.Reset()
		for range times {
			audit.record(caller, &pb.CompleteProcessRequest{ProcessId: "p-1"}, pb.Registry_CompleteProcess_FullMethodName, err)
		}
		return out.String()
	}
	const who = `msg=write caller=certificate/ann method=CompleteProcess process=p-1`

	if got := write(1000, worker, nil) + write(1000, worker, registry.Errorf(registry.CodeFenced, registry.Fields{}, "late")); got != "" {
		t.Errorf("ordinary writes have lines: %.300s", got)
	}
	if got := write(1, worker, registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "no")); !strings.Contains(got, "refused=PermissionDenied") {
		t.Errorf("a write without the right to it has %q", got)
	}
	if got := write(1, operator, nil); !strings.Contains(got, who) {
		t.Errorf("an operator's write has %q", got)
	}
	if got := strings.Count(write(10_000, operator, nil), "\n"); got != auditLines-1 {
		t.Errorf("a mass of an operator's writes has %d lines", got)
	}
	audit.began = audit.began.Add(-auditSpan)
	if got := write(1, operator, nil); !strings.Contains(got, `msg="more writes" caller=certificate/ann method=CompleteProcess count=9941`) || !strings.Contains(got, who) {
		t.Errorf("after a mass of writes there is %q", got)
	}
	audit.record(operator, &pb.PauseLimitRequest{Target: &pb.LimitTarget{Key: "api"}, Reason: "down"}, pb.Registry_PauseLimit_FullMethodName, nil)
	if !strings.Contains(out.String(), "method=PauseLimit each=false key=api reason=down") {
		t.Errorf("a pause has %q", out.String())
	}
	audit.record(&registry.Caller{Role: registry.RoleArchiver}, new(pb.RegisterArchiveRequest), pb.Registry_RegisterArchive_FullMethodName, nil)
	if !strings.Contains(out.String(), "method=RegisterArchive") {
		t.Errorf("a new archive has %q", out.String())
	}
	for range 2 * auditLines {
		audit.record(worker, new(pb.RaiseBudgetRequest), pb.Registry_RaiseBudget_FullMethodName, nil)
	}
	if got := strings.Count(out.String(), "method=RaiseBudget"); got != 2*auditLines {
		t.Errorf("%d raises have %d lines", 2*auditLines, got)
	}
	audit.all = true
	if got := strings.Count(write(1000, worker, nil), "\n"); got != 1000 {
		t.Errorf("1000 writes have %d lines, where all should have one", got)
	}
}

// A new write needs a row here.
func TestAudit_EveryWriteNamesItsSubject(t *testing.T) {
	rows := []struct{ calls, request, subject string }{
		{"SetExternalRef CompleteProcess RecordFirstStarted RequestProcessAbandon SetProcessWait ClearProcessWait AppendEvent AckWake", `{"process_id": "p"}`, `process=p`},
		{"GrantHandle RevokeHandle ClaimProcessLease ReclaimProcessLease UpdateProcess AcquirePermits RaiseBudget", `{"process_id": "p"}`, `process=p`},
		{"ContinueAsNew ContinueProcess CancelFailureHandler", `{"process_id": "p"}`, `process=p`},
		{"SignalJob AnswerJob CancelJob RetryJob CreateStreamToken", `{"job_id": "p"}`, `process=p`},
		{"RegisterProcess SignalOrRegister", `{"registration": {"id": "p", "provenance": {"caused_by": {"process_event": {"process_id": "other"}}}}}`, `process=p`},
		{"TransferHandleGrants", `{"process_ids": ["p", "q"]}`, `process=p,q`},
		{"DeleteSessionProcessState", `{"session_id": "s"}`, `session=s`},
		{"RenewProcessLease", `{"lease": {"process_id": "p", "lease_token": "secret"}}`, `process=p`},
		{"CompleteProcessLease ReleaseForRetry Park", `{"completion": {"process_id": "p", "lease_token": "secret"}}`, `process=p`},
		{"AcquireLock", `{"name": "locks/payroll"}`, `lock=locks/payroll`},
		{"ClaimNext ReportWorker", `{"kinds": ["a", "b"]}`, `kind=a,b`},
		{"Batch", `{"operations": [{"register_process": {"registration": {"id": "p"}}}, {"register_similar": {"id": "q"}}, {"ack_wake": {"process_id": "r"}}]}`, `process=p,q,r`},
		{"FinishProcesses", `{"ends": [{"process_id": "p"}, {"process_id": "q"}]}`, `process=p,q`},
		{"AppendEvents", `{"appends": [{"process_id": "p"}, {"process_id": "p"}]}`, `process=p`},
		{"PruneTerminalProcesses", `{"cutoff_epoch_ms": 7}`, `cutoff_epoch_ms=7`},
		{"PruneProcesses", `{"cutoff_epoch_ms": 7, "filter": {"kind": "a"}}`, `cutoff_epoch_ms=7 filter="kind:\"a\""`},
		{"SetRetention", `{"rule": {"kind": "a"}}`, `kind=a`},
		{"RemoveRetention", `{"kind": "a"}`, `kind=a`},
		{"DeclareSchedule SetSchedule", `{"spec": {"jobs": [{"registration": {"id": "nightly"}}]}}`, `process=nightly`},
		{"RemoveSchedule PauseSchedule ResumeSchedule RunSchedule", `{"key": {"name": "nightly"}}`, `schedule=nightly`},
		{"ScheduleJobs", `{"schedules": [{"name": "nightly"}]}`, `schedule=nightly`},
		{"SetLimit RemoveLimit PauseLimit ResumeLimit", `{"target": {"key": "api"}}`, `each=false key=api`},
		{"StartBulk", `{"spec": {"from": "charge"}}`, `bulk="from:\"charge\""`},
		{"SetBulkState RemoveBulk", `{"id": 7}`, `bulk=7`},
		{"RegisterArchive DropArchive", `{"id": "a"}`, `archive=a`},
		{"AdvanceArchive", `{"progress": {"id": "a"}}`, `archive=a`},
		{"AcquireOutbox", `{"claim": {"name": "shop"}}`, `outbox=shop`},
		{"DeliverOutbox", `{"delivery": {"name": "shop"}}`, `outbox=shop`},
		{"DropOutbox", `{"name": "shop"}`, `outbox=shop`},
		{"SubmitJobs", `{"jobs": [{"kind": "a", "id": "p"}, {"kind": "a", "id": "q"}]}`, `kind=a process=p,q`},
		{"SignalOrSubmitJob", `{"job": {"kind": "a", "id": "p"}}`, `kind=a process=p`},
		{"PollJobs ReclaimJobs", `{"worker": {"id": "w"}}`, `worker=w`},
		{"HeartbeatJobs", `{"worker": {"id": "w"}, "leases": [{"job_id": "p", "token": "secret"}]}`, `process=p worker=w`},
		{"AdvanceJobs FinishJobs", `{"attempts": [{"lease": {"job_id": "p", "token": "secret"}}]}`, `process=p`},
		{"WriteStreams", `{"writes": [{"lease": {"job_id": "p", "token": "secret"}}]}`, `process=p`},
		{"BeginUpload", `{"sha256": "abc"}`, `value=abc`},
		{"AddMember AddStandby RemoveMember", `{"id": "n4"}`, `member=n4`},
		{"TransferLeadership", `{"to_id": "n2"}`, `member=n2`},
		{"FormCluster", `{"leave_out": ["n3"]}`, `leave_out=n3`},
		{"SetLogLevel", `{"level": "debug"}`, `log_level=debug`},
		{"CreateToken", `{"name": "web"}`, `token=web`},
		{"RevokeToken", `{"id": "t1"}`, `token=t1`},
		{"RevokePerson UnblockPerson", `{"person": "oidc/corp/ann"}`, `person=oidc/corp/ann`},
		// These act on the whole cluster, or on the caller's own client session.
		{"TakeSnapshot VerifyState MendClock AcceptLoss SkipTime OpenSession CloseSession SettleWrite", `{}`, ""},
	}
	tested := make(map[string]bool)
	for _, row := range rows {
		for name := range strings.FieldsSeq(row.calls) {
			tested[name] = true
			call := wire.CallNamed[name]
			request := call.Request.New().Interface()
			if err := protojson.Unmarshal([]byte(row.request), request); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			var out strings.Builder
			audit := auditLog{logger: slog.New(slog.NewTextHandler(&out, nil)), all: true}
			audit.record(&registry.Caller{Name: "ann"}, request, call.Method, nil)
			line := strings.TrimSpace(out.String()) + " "
			if want := strings.TrimSpace("method="+name+" "+row.subject) + " "; !strings.Contains(line, want) || strings.Contains(line, "secret") || strings.Contains(line, "other") {
				t.Errorf("the line is %q, want %q", line, want)
			}
		}
	}
	for name, call := range wire.CallNamed {
		if call.Write && !tested[name] {
			t.Errorf("%s has no row: add the field that names its subject to subjectFields", name)
		}
	}
}
