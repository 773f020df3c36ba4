package node_test

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/calltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// allowedRoles repeats who may make each call, so that no role gains a right by accident. o is an
// observer, a an app, k an app that is limited to kinds, s a session, v an observer that is limited to
// kinds, u a submitter, m a monitor, r an archiver, b a backup and p an approver. Operators may make
// every call.
const allowedRoles = `
	DurabilityTier:oaksvumrbp OpenSession:oaksvumrbp CloseSession:oaksvumrbp SettleWrite:aksurp
	RegisterProcess:aku SetExternalRef:ak GetProcess:oaksvu ListProcesses:oakvu ListNonTerminal:oakvu CompleteProcess:ak RecordFirstStarted:ak
	RequestProcessAbandon:ak SetProcessWait:ak ClearProcessWait:ak AppendEvent:aksup EventsAfter:oaksvu CountEventsThrough:oaksvu RecentEvents:oaksvu
	WakeEventsAfter:oaksvu AckWake:ak GrantHandle:ak RevokeHandle:ak TransferHandleGrants:ak ListHandleGrants:oaksvu ListLiveHandleGrants:oaksvu
	HasHandleGrant:oaksvu HandleGrantsForProcess:oakvu DeleteSessionProcessState:a ClaimProcessLease:ak ReclaimProcessLease:ak
	RenewProcessLease:ak GetProcessLease:oakvu CompleteProcessLease:ak CheckFence:oakvu ClaimNext:ak ReleaseForRetry:ak Park:ak UpdateProcess:ak
	AcquireLock:ak ListLocks:oakvu AwaitLockChanges:oakvu
	WorkCounts:oakvu Batch:aku FinishProcesses:ak AppendEvents:ak SearchProcesses:oakvu Activity:oakvu ListWorkers:oakvum ReportWorker:ak
	PruneTerminalProcesses: PruneProcesses: SetRetention: RemoveRetention: ListRetention:oakvu
	RegisterArchive:r DropArchive: GetArchive:oar ReadBacklog:r AdvanceArchive:r
	AcquireOutbox:aku DeliverOutbox:aku NeededSteps:aku ListOutboxes:oam DropOutbox:
	DeclareSchedule:ak SetSchedule: RemoveSchedule: PauseSchedule: ResumeSchedule: RunSchedule:ak ListSchedules:oakvu
	SetLimit: PreviewLimit: RemoveLimit: PauseLimit: ResumeLimit: ListLimits:oa ListLimitKeys:oa
	AcquirePermits:ak AwaitPermits:ak RaiseBudget:ak
	ContinueAsNew:ak SignalOrRegister:aku ListQuestions:oaksvup
	ContinueProcess:ak PreviewContinue:oakvu EarlierEvents:oaksvu CancelFailureHandler:
	StartBulk: SetBulkState: RemoveBulk: PreviewBulk:oa GetBulk:oa ListBulks:oa ListBulkRefusals:oa

	SubmitJobs:aku GetJob:oaksvu AwaitJob:oaksvu AwaitJobs:oaksvu SignalJob:aksu SignalOrSubmitJob:aku AnswerJob:aksup CancelJob:aks RetryJob:ak
	PollJobs:ak ReadJournal:ak HeartbeatJobs:ak AdvanceJobs:ak FinishJobs:ak ReclaimJobs:ak ScheduleJobs:ak SkipTime:
	WriteStreams:ak ReadStream:oaksvu CreateStreamToken:aku BeginUpload:aku UploadValue:aku ReadValue:oaksvu
	WatchEvents:oaksvu WatchChanges:oa

	ClusterStatus:oakvumrbp TransferLeadership: FormCluster: AddMember: AddStandby: RemoveMember: TakeSnapshot: VerifyState: MendClock: AcceptLoss:
	SetLogLevel: Diagnose: SaveBackup:b CreateToken:ak RevokeToken: ListTokens: RevokePerson: UnblockPerson: ListRevocations:`

// publicCalls returns the calls of all services but the peers' and the pipeline, which carries the others.
func publicCalls() (calls []protoreflect.MethodDescriptor) {
	protoregistry.GlobalFiles.RangeFilesByPackage("holdfast.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := 0; j < service.Methods().Len() && service.Name() != "Node" && service.Name() != "Pipeline"; j++ {
				calls = append(calls, service.Methods().Get(j))
			}
		}
		return true
	})
	return calls
}

// raw returns a caller without credentials.
func (s *secured) raw(t *testing.T, at int) calltest.Caller {
	return calltest.Dial(t, s.Peers[at].Addr, s.Nodes[at].HTTPAddr(), certs.Files{CA: s.file("ca")})
}

// certified returns a caller with a certificate of the role.
func (s *secured) certified(t *testing.T, role string) calltest.Caller {
	return calltest.Dial(t, s.Peers[0].Addr, s.Nodes[0].HTTPAddr(), s.issue(t, "the-"+role, role))
}

// tokens returns a function that creates tokens. A kind that ends in * stands for a prefix.
func (s *secured) tokens(t *testing.T) func(role registry.Role, kinds ...string) string {
	operator := s.dial(t, 0, s.with(t, "issuer", certs.RoleOperator))
	nodetest.Eventually(t, "the cluster has all roles", func() error {
		_, _, err := operator.CreateToken(t.Context(), registry.TokenRequest{Name: "probe", Role: registry.RoleApprover, TTLMs: 1})
		return err
	})
	return func(role registry.Role, kinds ...string) string {
		request := registry.TokenRequest{Name: role.String() + strings.Join(kinds, ""), Role: role, TTLMs: 600_000}
		for _, kind := range kinds {
			if prefix, ok := strings.CutSuffix(kind, "*"); ok {
				request.KindPrefixes = append(request.KindPrefixes, prefix)
			} else {
				request.Kinds = append(request.Kinds, kind)
			}
		}
		if role == registry.RoleSession {
			request.Scope = &registry.SessionScope{SessionID: "page"}
		}
		secret, _, err := operator.CreateToken(t.Context(), request)
		return must(secret, err)
	}
}

// TestEveryRoleOnEveryCall sends an empty request by each route. A caller that is let in gets any
// other result than a denial of its role.
func TestEveryRoleOnEveryCall(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	s, ctx := startCompany(t, 1), t.Context()
	anonymous, token := s.raw(t, 0), s.tokens(t)
	worker := s.dial(t, 0, s.with(t, "worker", certs.RoleApp))
	newStreamer(t, worker, "job")
	const unknown, operator = "unknown", ""
	type caller struct {
		calltest.Caller
		role string
	}
	callers := map[string]caller{
		"no credentials":            {anonymous, unknown},
		"an invalid token":          {anonymous.With("not-a-token"), unknown},
		"a stream token":            {anonymous.With(must(work.StreamToken(ctx, worker, "job", "out", 0)).Token), unknown},
		"an observer's token":       {anonymous.With(token(registry.RoleObserver)), "o"},
		"an observer's certificate": {s.certified(t, certs.RoleObserver), "o"},
		"an app's token":            {anonymous.With(token(registry.RoleApp)), "a"},
		"an app's certificate":      {s.certified(t, certs.RoleApp), "a"},
		"a token for one kind":      {anonymous.With(token(registry.RoleApp, "mail")), "k"},
		"a session token":           {anonymous.With(token(registry.RoleSession)), "s"},
		"a token for a prefix":      {anonymous.With(token(registry.RoleApp, "mail*")), "k"},
		"an observer of one kind":   {anonymous.With(token(registry.RoleObserver, "mail")), "v"},
		"a submitter's token":       {anonymous.With(token(registry.RoleSubmitter)), "u"},
		"an approver's token":       {anonymous.With(token(registry.RoleApprover)), "p"},
		"a monitor's token":         {anonymous.With(token(registry.RoleMonitor)), "m"},
		"an archiver's certificate": {s.certified(t, certs.RoleArchiver), "r"},
		"a backup's certificate":    {s.certified(t, certs.RoleBackup), "b"},
		"an operator's token":       {anonymous.With(token(registry.RoleOperator)), operator},
	}
	callers["an invalid ID token"] = caller{anonymous.With(s.issuer.Sign(claims{"aud": "other"})), unknown}
	for group, role := range map[string]string{
		"operator": operator, "observer": "o", "app": "a", "mail-app": "k", "mail-observer": "v", "submitter": "u", "monitor": "m",
		"archiver": "r", "backup": "b", "approver": "p",
	} {
		idToken := s.idToken(group+"-person", group)
		nodetest.Eventually(t, "a person signs in", func() error { return anonymous.With(idToken).HTTP(ctx, "DurabilityTier", []byte("{}")) })
		callers["a person in the group "+group] = caller{anonymous.With(idToken), role}
	}
	node := s.issue(t, "the-node", certs.RoleNode)
	rows := make(map[string]string)
	for row := range strings.FieldsSeq(allowedRoles) {
		name, roles, _ := strings.Cut(row, ":")
		rows[name] = roles
	}
	for _, call := range publicCalls() {
		name := string(call.Name())
		method := "/" + string(call.Parent().FullName()) + "/" + name
		roles, listed := rows[name]
		if !listed {
			t.Errorf("%s has no row in allowedRoles: decide who may call it", name)
			continue
		}
		delete(rows, name)
		// A connection on which nobody has authenticated is closed after a while, so each call gets its own.
		callers["a node's certificate"] = caller{calltest.Dial(t, s.Peers[0].Addr, s.Nodes[0].HTTPAddr(), node), unknown}
		for who, caller := range callers {
			results := map[string]error{"gRPC": caller.GRPC(ctx, method, []byte{})}
			if name != "SaveBackup" {
				results["HTTP"] = caller.HTTP(ctx, name, []byte("{}"))
			}
			// A pipeline rejects list calls, whoever makes them.
			if !call.IsStreamingClient() && !call.IsStreamingServer() && call.Input().Fields().ByName("page") == nil {
				results["a pipeline"] = caller.Pipelined(ctx, method, nil)
			}
			want := "let in"
			if caller.role == unknown {
				want = "unauthenticated"
			} else if !strings.Contains(roles, caller.role) {
				want = "denied"
			}
			for route, err := range results {
				if got := admission(err); got != want {
					t.Errorf("%s with %s by %s: %s, want %s: %v", name, who, route, got, want, err)
				}
			}
		}
	}
	for name := range rows {
		t.Errorf("allowedRoles has a row for %s, which is no call", name)
	}
}

func admission(err error) string {
	refused, responded := errors.AsType[*registry.Error](err)
	switch {
	case err != nil && !responded:
		return "no response"
	case errors.Is(err, registry.ErrUnauthenticated):
		return "unauthenticated"
	case errors.Is(err, registry.ErrPermissionDenied) && strings.Contains(refused.Message, "may not call"):
		return "denied"
	}
	return "let in"
}
