package decide

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// handlerScene has jobs of the kind "video", whose failure handler has the kind "mark".
type handlerScene struct{ family }

func newHandlerScene(t *testing.T) handlerScene {
	return handlerScene{newFamily(t)}
}

var (
	videoBroken = registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down"}
	videoDone   = registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
)

func video(id string) registry.ProcessRegistration {
	job := journal.NewJob(id, "video", registry.JSON("7"))
	job.OnFailure, job.Fencing = "mark", registry.FencingOptional
	return job
}

func videoBelow(id, parent string) registry.ProcessRegistration {
	job := video(id)
	job.Parent, job.Provenance.CausedBy = new(registry.ParentLink), &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent}
	return job
}

func (s handlerScene) equal(what string, got, want any) {
	s.Helper()
	if !reflect.DeepEqual(got, want) {
		s.Fatalf("%s: got %+v, want %+v", what, got, want)
	}
}

func (s handlerScene) get(id string) *registry.ProcessRecord { return s.log.machine.Process(id) }

func (s handlerScene) addFailed(job registry.ProcessRegistration) {
	s.Helper()
	s.must(s.RegisterProcess(s.Context(), job))
	s.fail(job.ID)
}

// createAll does the leader's part.
func (s handlerScene) createAll(perKind int) {
	for proposed := true; proposed; {
		var err error
		proposed, err = s.CreateFailureJobs(s.Context(), perKind)
		s.must(nil, err)
	}
}

func (s handlerScene) failureJob(id string) string {
	s.createAll(math.MaxInt)
	return s.get(id).Runs.FailureHandler.ProcessID
}

func (s handlerScene) failureJobs() (count int) {
	s.log.machine.Read(func(v fsm.View) { count = v.FailureJobs() })
	return count
}

func (s handlerScene) lease(id string) *registry.ProcessLease {
	s.Helper()
	claim, err := s.ClaimProcessLease(s.Context(), id, registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}, 1000)
	s.must(nil, err)
	return claim.Acquired
}

func (s handlerScene) run(id string, output registry.ProcessAwaitOutput) {
	s.Helper()
	lease := s.lease(id)
	s.must(s.CompleteProcess(s.Context(), id, output, lease.Fence()))
	s.must(nil, s.CompleteProcessLease(s.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: lease.LeaseToken}))
}

// restore replaces the state with its snapshot, so that all indexes are derived again.
func (s handlerScene) restore() {
	s.Helper()
	var file bytes.Buffer
	var before, after uint64
	s.log.machine.Read(func(v fsm.View) { before = v.Bytes() })
	s.must(nil, s.log.machine.Snapshot().Write(&file))
	s.must(nil, s.log.machine.Restore(&file))
	s.log.machine.Read(func(v fsm.View) { after = v.Bytes() })
	s.equal("the size after a restore", after, before)
}

// survives deletes in every way, before and after a restore, and reports whether a job is left.
func (s handlerScene) survives(id string) bool {
	s.Helper()
	s.must(nil, s.SetRetention(s.Context(), registry.RetentionRule{CompletedMs: 3_600_000, FailedMs: 3_600_000}))
	s.log.stamp += 3_600_001
	for range 2 {
		s.must(s.PruneOutlived(s.Context(), s.log.stamp, nil))
		s.must(s.PruneProcesses(s.Context(), math.MaxUint64, registry.ProcessListFilter{}))
		s.must(s.PruneTerminalProcesses(s.Context(), math.MaxUint64))
		s.restore()
	}
	return s.get(id) != nil
}

// retry registers a copy as a client does that does not know failure handlers.
func (s handlerScene) retry(ctx context.Context, id, suffix string) error {
	job := videoBelow(id+rules.RetryMark+suffix, id)
	job.Identity.Kind, job.OnFailure, job.Parent = s.get(id).Identity.Kind, "", nil
	_, err := s.RegisterProcess(ctx, job)
	return err
}

func (s handlerScene) resume(ctx context.Context, id string, restart bool) error {
	_, err := s.ContinueProcess(ctx, id, registry.Continuation{Restart: restart})
	return err
}

func (s handlerScene) repairs(ctx context.Context, id string) []error {
	return []error{s.resume(ctx, id, false), s.resume(ctx, id, true), s.retry(ctx, id, "9"), s.retry(ctx, id, "ragain")}
}

func (s handlerScene) waitsFor(id, failedID string) {
	s.Helper()
	for i, err := range s.repairs(s.Context(), id) {
		if registry.CodeOf(err) != registry.CodeBusy || !strings.HasSuffix(err.Error(), "holdfast job cancel --failure-handler "+failedID) {
			s.Fatalf("repair %d of %s: %v", i, id, err)
		}
	}
}

func (s handlerScene) tokenFor(kinds ...string) context.Context {
	_, token, err := s.CreateToken(s.Context(), registry.TokenRequest{Name: "app", Role: registry.RoleApp, Kinds: kinds, TTLMs: 60_000})
	s.must(nil, err)
	return registry.WithOptions(s.Context(), registry.CallOptions{Caller: rules.CallerWith(&token)})
}

// Covers G25.
func TestFailureHandler_DueByTerminalState(t *testing.T) {
	s := newHandlerScene(t)
	late, lost, once := video("late"), video("lost"), video("once")
	late.Policy.TotalMs, lost.Policy.MaxFailures, once.Disposition = 1000, 1, registry.OwnerBound
	for _, job := range []registry.ProcessRegistration{late, lost, once, video("completed"), video("canceled")} {
		s.must(s.RegisterProcess(t.Context(), job))
	}
	s.addFailed(video("failed"))
	s.run("completed", videoDone)
	s.must(s.AppendEvent(t.Context(), "canceled", registry.CancelRequest("canceled", nil), nil))
	s.lease("lost")
	lease := s.lease("once")
	s.must(s.RecordFirstStarted(t.Context(), "once", registry.ProcessStarted{Owner: lease.Owner, StartedAtMs: 1}, lease.Fence()))
	s.log.stamp += 1500
	for range 2 { // the first entry advances the time
		command, err := Upkeep(s.log.machine)
		s.must(nil, err)
		s.log.apply(t, command)
	}
	for id, want := range map[string]string{
		"late": "failed true", "lost": "failed true", "failed": "failed true", "once": "abandoned true", "completed": "completed false", "canceled": "cancelled false",
	} {
		s.equal(id, fmt.Sprint(s.get(id).Status.State, s.get(id).Runs.FailureHandler != nil), want)
	}
	s.log.machine.Read(func(v fsm.View) { s.equal("a skip of time must wait", v.Outlook().Settling, true) })
}

func TestFailureHandler_InheritsOnlyLabelsAndPriority(t *testing.T) {
	s, job, policy := newHandlerScene(t), video("v"), jobs.DefaultPolicy()
	policy.Priority, policy.Labels = 3, []registry.Label{{Key: "tenant", Value: "a"}}
	job.Policy, job.LimitKeys, job.Serial = policy, []string{"gpu"}, &registry.SerialKey{Key: "k"}
	job.Policy.MaxFailures, job.Budget = 1, &registry.Budget{Amounts: []registry.Amount{{Unit: "tokens", Value: 1}}}
	s.addFailed(job)
	got := s.get(s.failureJob("v"))
	want := journal.NewJob(got.ID, "mark", registry.JSON("null"))
	want.Policy, want.EventTypes = policy, got.EventTypes
	s.equal("the registration", got.ProcessRegistration, want)
	s.equal("the link", *got.Runs.FailureOf, registry.FailureLink{ProcessID: "v", Life: s.get("v").Life})
}

// Covers G25.
func TestFailureHandler_OneJobForEachFailure(t *testing.T) {
	s := newHandlerScene(t)
	s.addFailed(video("v"))
	s.log.between = func() { // another job takes the ID
		s.log.between = nil
		taken := s.log.commands[len(s.log.commands)-1].Body.(*fsm.CreateFailureJobs).Jobs[0].Register.Registration.ID
		s.add(taken, "mark", "", nil)
	}
	s.must(s.CreateFailureJobs(t.Context(), math.MaxInt))
	s.equal("jobs under a taken ID", s.failureJobs(), 0)
	first := s.failureJob("v")
	late := s.log.commands[len(s.log.commands)-1]
	late.Body.(*fsm.CreateFailureJobs).Jobs[0].Register.Registration.ID = "late"
	s.log.apply(t, late)
	s.run(first, videoDone)
	s.must(nil, s.resume(t.Context(), "v", false))
	s.equal("the next generation has no handler", s.get("v").Runs.FailureHandler == nil, true)
	s.fail("v")
	s.log.apply(t, late)
	s.equal("jobs after two late commands", s.failureJobs(), 1)
	s.createAll(math.MaxInt)
	s.equal("jobs after two failures", s.failureJobs(), 2)
}

func TestFailureHandler_Hundreds(t *testing.T) {
	s := newHandlerScene(t)
	for i := range 600 {
		job := video(fmt.Sprint(i))
		job.OnFailure = fmt.Sprint("mark", i%3)
		s.addFailed(job)
	}
	s.createAll(30)
	s.equal("jobs with room for 30 of a kind", s.failureJobs(), 90)
	s.restore()
	for i := range 600 {
		job := s.get(s.failureJob(fmt.Sprint(i)))
		s.equal("kind and link", job.Identity.Kind+" "+job.Runs.FailureOf.ProcessID, fmt.Sprint("mark", i%3, i))
	}
	s.equal("jobs", s.failureJobs(), 600)
}

// Covers G25.
func TestFailureHandler_RetainsAndBlocksWhileOpen(t *testing.T) {
	s := newHandlerScene(t)
	s.addFailed(video("v"))
	isOpen := func() {
		t.Helper()
		s.waitsFor("v", "v")
		s.bulk("video", "0 [{failure_handler 1}]")
		s.equal("retained", s.survives("v"), true)
	}
	isOpen()
	job := s.failureJob("v")
	s.must(nil, s.CancelFailureHandler(t.Context(), "v")) // too late
	isOpen()
	s.must(nil, s.ContinueAsNew(t.Context(), job, registry.JSON("1"), nil, *s.lease(job).Fence()))
	isOpen()
	s.run(job, videoBroken)
	s.must(nil, s.resume(t.Context(), job, true))
	isOpen()
	s.must(s.AppendEvent(t.Context(), job, registry.CancelRequest(job, nil), nil))
	s.equal("retained", s.survives("v"), false)
}

func TestCancelFailureHandler(t *testing.T) {
	s := newHandlerScene(t)
	s.equal("an unknown job", registry.CodeOf(s.CancelFailureHandler(t.Context(), "v")), registry.CodeNotFound)
	s.addFailed(video("v"))
	s.log.between = func() { // the failure job is already on its way
		s.log.between = nil
		s.must(nil, s.CancelFailureHandler(t.Context(), "v"))
	}
	s.createAll(math.MaxInt)
	s.must(nil, s.CancelFailureHandler(t.Context(), "v"))
	s.equal("the handler", *s.get("v").Runs.FailureHandler, registry.FailureHandler{Canceled: true})
	s.equal("jobs", s.failureJobs(), 0)
	s.must(nil, s.resume(t.Context(), "v", false))
}

func TestFailureHandler_RolledBackBatch(t *testing.T) {
	s := newHandlerScene(t)
	s.addFailed(video("v"))
	s.must(s.RegisterProcess(t.Context(), video("w")))
	job := s.failureJob("v")
	_, err := s.Batch(t.Context(), []registry.Operation{
		operation.CompleteProcess{ProcessID: "w", Output: videoBroken},
		operation.CompleteProcess{ProcessID: job, Output: videoDone, Fence: s.lease(job).Fence()},
		operation.CompleteProcess{ProcessID: "unknown", Output: videoDone},
	})
	s.equal("the rejected operation", registry.AsError(err).Fields.Operation, new(uint64(2)))
	s.createAll(math.MaxInt)
	s.equal("jobs", s.failureJobs(), 1)
	s.waitsFor("v", "v")
	s.equal("retained", s.survives("v"), true)
}

// Covers G25.
func TestFailureHandler_Trees(t *testing.T) {
	grow := func(t *testing.T) handlerScene {
		s := newHandlerScene(t)
		s.add("root", "album", "", nil)
		s.add("middle", "album", "root", new(registry.ParentLink))
		s.addFailed(videoBelow("clip", "middle"))
		s.run("middle", videoDone)
		return s
	}
	t.Run("finished root", func(t *testing.T) {
		s := grow(t)
		s.fail("root")
		s.equal("retained", s.survives("root"), true)
		s.waitsFor("root", "clip")
		for _, err := range s.repairs(s.tokenFor("album"), "root") {
			if registry.CodeOf(err) != registry.CodeBusy || strings.Contains(fmt.Sprint(err, registry.AsError(err).Fields), "clip") {
				t.Errorf("a token without the child's kind got %v", err)
			}
		}
		s.run(s.failureJob("clip"), videoDone)
		s.equal("retained", s.survives("clip"), false)
	})
	t.Run("root continues as new", func(t *testing.T) {
		s := grow(t)
		for range 2 {
			s.must(nil, s.ContinueAsNew(t.Context(), "root", registry.JSON("1"), nil, *s.lease("root").Fence()))
		}
		s.equal("retained", []bool{s.survives("middle"), s.survives("clip")}, []bool{false, true})
		s.log.machine.Read(func(v fsm.View) { s.equal("the leader keeps pruning", v.HasOrphans(), false) })
		s.run(s.failureJob("clip"), videoDone)
		s.equal("retained", s.survives("clip"), false)
	})
	t.Run("retried root", func(t *testing.T) {
		s := grow(t)
		s.fail("root")
		s.run(s.failureJob("clip"), videoBroken)
		s.must(nil, s.retry(t.Context(), "root", "1"))
		s.bulk("mark", "0 [{stale_failure 1}]")
	})
}

func TestFailureHandler_Copies(t *testing.T) {
	s := newHandlerScene(t)
	s.addFailed(video("v"))
	job := s.failureJob("v")
	s.run(job, videoBroken)
	s.equal("a copy of the failure job", registry.AsError(s.retry(t.Context(), job, "1")).Fields.Field, rules.FieldFailureOf)
	s.equal("a token without the handler's kind", registry.CodeOf(s.retry(s.tokenFor("video"), "v", "1")), registry.CodePermissionDenied)
	s.must(nil, s.retry(t.Context(), "v", "1"))
	s.fail("v-retry-1")
	s.must(nil, s.retry(t.Context(), "v", "1")) // a repeat
	s.waitsFor("v", "v-retry-1")
}

func TestFailureHandler_OnlyOneSideIsRepaired(t *testing.T) {
	bothFailed := func(t *testing.T, id string) (handlerScene, string) {
		s := newHandlerScene(t)
		s.addFailed(video(id))
		s.run(s.failureJob(id), videoBroken)
		return s, s.failureJob(id)
	}
	for id, reason := range map[string]string{"a": "stale_failure", "z": "failure_handler"} {
		t.Run("bulk "+reason, func(t *testing.T) {
			s, _ := bothFailed(t, id)
			s.bulkOf(registry.ProcessListFilter{Code: "down"}, "1 [{"+reason+" 1}]")
		})
	}
	t.Run("copy after the plan", func(t *testing.T) {
		s, job := bothFailed(t, "v")
		s.log.between = func() {
			s.log.between = nil
			s.must(nil, s.retry(t.Context(), "v", "ragain"))
		}
		s.equal("the continue", registry.CodeOf(s.resume(t.Context(), job, false)), registry.CodeInvalidArgument)
	})
	t.Run("failure after the plan", func(t *testing.T) {
		s, _ := bothFailed(t, "v")
		s.log.between = func() {
			s.log.between = nil
			s.must(nil, s.retry(t.Context(), "v", "ragain"))
			s.fail("v-retry-ragain")
		}
		s.equal("the continue", registry.CodeOf(s.resume(t.Context(), "v", false)), registry.CodeBusy)
	})
}

// Covers G25.
func TestFailureHandler_RetainsALargeInput(t *testing.T) {
	s, job := newHandlerScene(t), video("v")
	s.log.apply(t, fsm.Command{Body: &fsm.BeginUpload{ID: "in", Secret: "secret", Size: 5, SHA256: "in"}})
	job.LargeInput = &registry.LargeValue{Size: 5, SHA256: "in", Receipt: "in.secret"}
	s.log.apply(t, fsm.Command{Body: &fsm.RegisterProcess{Registration: job}})
	s.fail("v")
	handler := s.get(s.failureJob("v"))
	s.equal("retained, and not copied", s.survives("v") && handler.LargeInput == nil, true)
	s.log.machine.Read(func(v fsm.View) {
		row, _ := v.ValueAt(nil, registry.ValueLocation{ProcessID: "v", Entry: registry.EntryInput, Life: handler.Runs.FailureOf.Life})
		s.equal("the value", row.ID, "in")
	})
}

func TestFailureHandler_HeldAfterRecovery(t *testing.T) {
	s := newHandlerScene(t)
	s.addFailed(video("created"))
	s.createAll(math.MaxInt)
	s.addFailed(video("due"))
	s.log.machine.Begin(fsm.Beginning{ClusterID: "new", Member: fsm.Member{NodeID: "n1", InstanceID: "i"}, First: 1000, ClockMs: s.log.stamp})
	s.log.apply(t, fsm.Command{Body: &fsm.Takeover{Proposer: "n1"}})
	for _, id := range []string{"created", "due"} {
		s.equal("the keys", s.get(s.failureJob(id)).LimitKeys, []string{rules.HoldKey})
		s.waitsFor(id, id)
	}
}

// submitEverywhere names a handler in every call that takes one, and checks the code of each error.
func (s handlerScene) submitEverywhere(ctx context.Context, want registry.Code) {
	check := func(_ any, err error) {
		s.Helper()
		code := registry.CodeOf(err)
		if code == registry.CodeBatchRefused {
			code = registry.CodeByName(registry.AsError(err).Fields.OperationCode)
		}
		if code != want {
			s.Errorf("got %v, want %v", err, want)
		}
	}
	plain, keyed := video("plain"), video("keyed")
	plain.OnFailure, keyed.Unique = "", &registry.UniqueKey{Key: "k"}
	s.must(s.RegisterProcess(ctx, plain))
	spec := registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "0 3 * * *", Registration: video("nightly")}}}
	check(s.RegisterProcess(ctx, video("v")))
	check(s.RegisterProcess(ctx, videoBelow("child", "plain")))
	check(s.Batch(ctx, []registry.Operation{operation.RegisterProcess{Registration: plain}, operation.RegisterProcess{Registration: video("similar")}}))
	check(s.SignalOrRegister(ctx, keyed, "go", registry.JSON("1")))
	check(s.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: spec, Worker: "w", TTLMs: 30_000}))
	if registry.OptionsFrom(ctx).Caller == nil { // only an operator may call it
		check(s.SetSchedule(ctx, spec))
	}
}

func (s handlerScene) relay() *testRelay {
	lease, err := s.AcquireOutbox(s.Context(), shopClaim)
	s.must(nil, err)
	return &testRelay{s.family, s.Context(), registry.OutboxDelivery{Name: shopClaim.Name, FencingToken: lease.FencingToken, TTLMs: shopClaim.TTLMs}}
}

func TestOnFailure_NeedsTheKindOnEveryPath(t *testing.T) {
	s := newHandlerScene(t)
	s.submitEverywhere(s.tokenFor("video"), registry.CodePermissionDenied)
	s.submitEverywhere(s.tokenFor("video", "mark"), 0)
	relay, row := s.relay(), submitOf("row", "video", func(job *registry.ProcessRegistration) { job.OnFailure = "mark" })
	relay.useToken("shop", "video")
	relay.deliver("accepted PermissionDenied", submitOf("template", "video"), row)
	relay.useToken("shop", "video", "mark")
	relay.deliver("accepted accepted", submitOf("template", "video"), row)
	lacks := func(id string) bool { return s.get(id).OnFailure != "mark" }
	s.equal("the job without its handler", slices.IndexFunc([]string{"v", "child", "similar", "keyed", "row"}, lacks), -1)
}

// While an upgrade is held, the format may lack an option. Format 4 stands for such a format.
func TestOutbox_OptionOfALaterFormatBlocksNoOtherRow(t *testing.T) {
	s := handlerScene{newFamilyOfFormat(t, 4)}
	s.relay().deliver("Unsupported accepted", registry.OutboxRow{Job: new(video("row"))}, submitOf("next", "video"))
}

func TestOnFailure_Validation(t *testing.T) {
	s, job := newHandlerScene(t), video("v")
	s.must(s.RegisterProcess(t.Context(), job))
	for kind, want := range map[string]registry.Code{
		"other": 0, "video": registry.CodeInvalidArgument, "\xff": registry.CodeInvalidArgument, strings.Repeat("k", registry.MaxStringBytes+1): registry.CodeTooLarge,
	} {
		job.OnFailure = kind
		_, err := s.RegisterProcess(t.Context(), job)
		s.equal("the code", registry.CodeOf(err), want)
	}
	s.equal("the handler after a repeat", s.get("v").OnFailure, "mark")
}
