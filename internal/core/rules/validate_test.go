package rules_test

import (
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// refusal is what a check must answer; the zero value is no refusal.
type refusal struct {
	code  registry.Code
	field string
	text  string
	limit uint64
	value uint64
}

func (r refusal) check(t *testing.T, err error) {
	t.Helper()
	if r.code == 0 {
		if err != nil {
			t.Errorf("refused: %v", err)
		}
		return
	}
	var e *registry.Error
	if !errors.As(err, &e) {
		t.Fatalf("got %v, want %v", err, r.code)
	}
	if e.Code != r.code || e.Fields.Field != r.field {
		t.Errorf("got %v of field %q (%v), want %v of %q", e.Code, e.Fields.Field, e, r.code, r.field)
	}
	if r.text != "" && e.Message != r.text {
		t.Errorf("got %q, want %q", e.Message, r.text)
	}
	if r.limit != 0 && (e.Fields.Limit == nil || *e.Fields.Limit != r.limit || e.Fields.Value == nil || *e.Fields.Value != r.value) {
		t.Errorf("limit and value are not told: %+v", e.Fields)
	}
}

func badArgument(field string) refusal {
	return refusal{code: registry.CodeInvalidArgument, field: field}
}

func over(field string, limit, value uint64) refusal {
	return refusal{code: registry.CodeTooLarge, field: field, limit: limit, value: value}
}

func sized(size int) string { return strings.Repeat("x", size) }

func TestValidateStrings(t *testing.T) {
	blank := refusal{code: registry.CodeInvalidArgument, field: "process_id", text: "process id must be a non-empty string"}
	withReplayKey := func(key string) error {
		_, err := rules.ValidateAppendRequest(registry.ProcessEventAppendRequest{Payload: registry.JSON("1"), Replay: &registry.Replay{Key: key}})
		return err
	}
	for _, c := range []struct {
		name string
		err  error
		want refusal
	}{
		{"a transfer of 1,000 ids is taken", rules.ValidateTransferIDs(strings.Split(strings.Repeat("p,", 999)+"p", ",")), refusal{}},
		{"a transfer of nothing is taken", rules.ValidateTransferIDs(nil), refusal{}},
		{"a transfer of 1,001 ids is too large", rules.ValidateTransferIDs(make([]string, 1001)), over("process_ids", 1000, 1001)},
		{"a transfer of a blank id is refused", rules.ValidateTransferIDs([]string{"p", " "}), badArgument("process_ids[1]")},
		{"a transfer of a long id is refused", rules.ValidateTransferIDs([]string{sized(513)}), over("process_ids[0]", 512, 513)},
		{"an empty descriptor is taken", rules.ValidateDescriptor(registry.ProcessHandleDescriptor{}), refusal{}},
		{"an id of one byte is taken", rules.ValidateID("session_id", "s"), refusal{}},
		{"an id of 512 bytes is taken", rules.ValidateID("session_id", sized(512)), refusal{}},
		{"an id of 513 bytes is too large", rules.ValidateID("session_id", sized(513)), over("session_id", 512, 513)},
		{"an empty id is refused", rules.ValidateID("session_id", ""), badArgument("session_id")},
		{"a blank id of a session is taken", rules.ValidateID("session_id", " "), refusal{}},
		{"a blank process id is refused", rules.ValidateID("process_id", " \t\u2003\u0085"), blank},
		{"an empty process id is refused", rules.ValidateID("process_id", ""), blank},
		{"a process id with spaces around is taken", rules.ValidateID("process_id", " p "), refusal{}},
		{"an id that is not UTF-8 is refused", rules.ValidateID("session_id", "a\xff"), badArgument("session_id")},
		{"an id with a NUL is refused", rules.ValidateID("session_id", "a\x00"), badArgument("session_id")},
		{"an id with a delete character is refused", rules.ValidateID("session_id", "a\u007f"), badArgument("session_id")},
		{"an id with a C1 control is refused", rules.ValidateID("session_id", "a\u0085"), badArgument("session_id")},
		{"an id in any script is taken", rules.ValidateID("session_id", "процесс-é😀"), refusal{}},
		{"a replay key of 1024 bytes is taken", withReplayKey(sized(1024)), refusal{}},
		{"a replay key of 1025 bytes is too large", withReplayKey(sized(1025)), over("replay.key", 1024, 1025)},
		{"a replay key with a line break is refused", withReplayKey("a\n"), badArgument("replay.key")},
		{"a string of 4 KiB is taken", rules.ValidateString("reason", sized(4096)), refusal{}},
		{"a string over 4 KiB is too large", rules.ValidateString("reason", sized(4097)), over("reason", 4096, 4097)},
		{"a string may be empty and have line breaks", rules.ValidateString("reason", "\n"), refusal{}},
		{"a string that is not UTF-8 is refused", rules.ValidateString("reason", "\xc0"), badArgument("reason")},
		{"a scope needs a session", rules.ValidateScope("scope", registry.SessionScope{}), badArgument("scope.session_id")},
		{"a scope needs no frame", rules.ValidateScope("scope", registry.SessionScope{SessionID: "s"}), refusal{}},
		{"a frame is an id", rules.ValidateScope("scope", registry.SessionScope{SessionID: "s", AgentFrameID: sized(513)}), over("scope.agent_frame_id", 512, 513)},
		{"a ttl of a day is taken", rules.ValidateTTL(86_400_000), refusal{}},
		{"a ttl of nothing is taken", rules.ValidateTTL(0), refusal{}},
		{"a ttl over a day is refused", rules.ValidateTTL(math.MaxUint64),
			refusal{code: registry.CodeInvalidArgument, field: "ttl_ms", limit: 86_400_000, value: math.MaxUint64}},
		{"no fence is taken", rules.ValidateFence(nil), refusal{}},
		{"a fence is taken, current or not", rules.ValidateFence(&registry.Fence{}), refusal{}},
		{"a fence with a long token is too large", rules.ValidateFence(&registry.Fence{LeaseToken: sized(4097)}), over("fence.lease_token", 4096, 4097)},
		{"the first page is taken", rules.ValidatePage(registry.PageRequest{}), refusal{}},
		{"a page of 5000 is taken", rules.ValidatePage(registry.PageRequest{Size: 5000}), refusal{}},
		{"a page of 5001 is refused", rules.ValidatePage(registry.PageRequest{Size: 5001}), refusal{code: registry.CodeInvalidArgument, field: "page.size", limit: 5000, value: 5001}},
		{"a page of less than nothing is refused", rules.ValidatePage(registry.PageRequest{Size: -1}), badArgument("page.size")},
		{"a page token has a limit", rules.ValidatePage(registry.PageRequest{Token: sized(4097)}), over("page.token", 4096, 4097)},
	} {
		t.Run(c.name, func(t *testing.T) { c.want.check(t, c.err) })
	}
}

var sampleOwner = registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "i", Liveness: registry.LeaseOwnerLiveness{
	Kind: registry.LivenessLocalProcess, HostID: "h", BootID: "b", PID: 7, ProcessStart: "77"}}

func TestValidateArguments(t *testing.T) {
	owner := func(change func(*registry.LeaseOwnerIdentity)) error {
		o := sampleOwner
		change(&o)
		return rules.ValidateOwner("owner", o)
	}
	appended := func(change func(*registry.ProcessEventAppendRequest)) error {
		r := registry.ProcessEventAppendRequest{EventType: "e", Payload: registry.JSON("1"), Replay: &registry.Replay{Key: "k"}, WakeTargetScope: &registry.SessionScope{SessionID: "s"}}
		change(&r)
		_, err := rules.ValidateAppendRequest(r)
		return err
	}
	big := registry.JSON(`"` + sized(registry.MaxJSONBytes) + `"`)
	for _, c := range []struct {
		name string
		err  error
		want refusal
	}{
		{"a local owner is taken", owner(func(*registry.LeaseOwnerIdentity) {}), refusal{}},
		{"an owner needs an id", owner(func(o *registry.LeaseOwnerIdentity) { o.OwnerID = "" }), badArgument("owner.owner_id")},
		{"an owner needs an incarnation", owner(func(o *registry.LeaseOwnerIdentity) { o.IncarnationID = "" }), badArgument("owner.incarnation_id")},
		{"no liveness is opaque", owner(func(o *registry.LeaseOwnerIdentity) { o.Liveness = registry.LeaseOwnerLiveness{} }), refusal{}},
		{"an unknown liveness is refused", owner(func(o *registry.LeaseOwnerIdentity) { o.Liveness.Kind = 99 }), badArgument("owner.liveness.kind")},
		{"a local owner needs a host", owner(func(o *registry.LeaseOwnerIdentity) { o.Liveness.HostID = "" }), badArgument("owner.liveness")},
		{"a local owner needs a boot", owner(func(o *registry.LeaseOwnerIdentity) { o.Liveness.BootID = "" }), badArgument("owner.liveness")},
		{"a host has a limit", owner(func(o *registry.LeaseOwnerIdentity) { o.Liveness.HostID = sized(4097) }), over("owner.liveness.host_id", 4096, 4097)},
		{"a start is its owner", rules.ValidateStarted(registry.ProcessStarted{}), badArgument("owner.owner_id")},

		{"an append is taken", appended(func(*registry.ProcessEventAppendRequest) {}), refusal{}},
		{"an append without a key is taken", appended(func(r *registry.ProcessEventAppendRequest) { r.Replay, r.WakeTargetScope = nil, nil }), refusal{}},
		{"an empty key is left to others", appended(func(r *registry.ProcessEventAppendRequest) { r.Replay.Key = "" }), refusal{}},
		{"a long key is too large", appended(func(r *registry.ProcessEventAppendRequest) { r.Replay.Key = sized(1025) }), over("replay.key", 1024, 1025)},
		{"an append needs a payload", appended(func(r *registry.ProcessEventAppendRequest) { r.Payload = nil }), badArgument("payload")},
		{"a payload has a limit", appended(func(r *registry.ProcessEventAppendRequest) { r.Payload = big }), over("payload", 1<<20, 1<<20+2)},
		{"a payload must be finite", appended(func(r *registry.ProcessEventAppendRequest) { r.Payload = registry.JSON("1e999") }), badArgument("payload")},
		{"an event type has a limit", appended(func(r *registry.ProcessEventAppendRequest) { r.EventType = sized(4097) }), over("event_type", 4096, 4097)},
		{"a wake target is a scope", appended(func(r *registry.ProcessEventAppendRequest) { r.WakeTargetScope.SessionID = "" }), badArgument("wake_target_scope.session_id")},

		{"an abandon request is taken", rules.ValidateAbandonRequest(registry.AbandonRequest{Reason: new("")}), refusal{}},
		{"who asks has a limit", rules.ValidateAbandonRequest(registry.AbandonRequest{RequestedBy: sized(4097)}), over("requested_by", 4096, 4097)},
		{"a reason has a limit", rules.ValidateAbandonRequest(registry.AbandonRequest{Reason: new(sized(4097))}), over("reason", 4096, 4097)},
		{"an external ref is taken", rules.ValidateExternalRef(registry.ProcessExternalRef{}), refusal{}},
		{"an external id has a limit", rules.ValidateExternalRef(registry.ProcessExternalRef{ID: sized(4097)}), over("external_ref.id", 4096, 4097)},
		{"external metadata is JSON", rules.ValidateExternalRef(registry.ProcessExternalRef{Metadata: registry.JSON("{")}), badArgument("external_ref.metadata")},
		{"a wait is taken", rules.ValidateWait(registry.WaitState{Kind: registry.WaitSignal}), refusal{}},
		{"a wait has a kind", rules.ValidateWait(registry.WaitState{}), badArgument("wait.kind")},
		{"a wait key has a limit", rules.ValidateWait(registry.WaitState{Kind: registry.WaitSignal, Key: sized(4097)}), over("wait.key", 4096, 4097)},
	} {
		t.Run(c.name, func(t *testing.T) { c.want.check(t, c.err) })
	}
}

func TestValidateOutput(t *testing.T) {
	type output = registry.ProcessAwaitOutput
	abandoned := func(evidence registry.AbandonEvidence) output {
		return output{Kind: registry.OutputAbandoned, Evidence: &evidence}
	}
	for _, c := range []struct {
		name   string
		output output
		want   refusal
	}{
		{"a success is taken", output{Kind: registry.OutputSuccess, Value: registry.JSON("null")}, refusal{}},
		{"a success needs a value", output{Kind: registry.OutputSuccess}, badArgument("output.value")},
		{"a kind must be known", output{}, badArgument("output.type")},
		{"a failure class must be known", output{Kind: registry.OutputFailure}, badArgument("output.class")},
		{"a message has a limit", output{Kind: registry.OutputCancelled, Message: sized(4097)}, over("output.message", 4096, 4097)},
		{"a code has a limit", output{Kind: registry.OutputFailure, Class: registry.ClassInternal, Code: sized(4097)}, over("output.code", 4096, 4097)},
		{"a raw is JSON", output{Kind: registry.OutputCancelled, Raw: registry.JSON("{")}, badArgument("output.raw")},
		{"an abandonment needs evidence", output{Kind: registry.OutputAbandoned}, badArgument("output.evidence")},
		{"evidence needs a writer", abandoned(registry.AbandonEvidence{}), badArgument("output.evidence.writer")},
		{"evidence may name an owner", abandoned(registry.AbandonEvidence{Writer: registry.WriterSweep, Owner: &sampleOwner}), refusal{}},
		{"evidence names a valid owner", abandoned(registry.AbandonEvidence{Writer: registry.WriterSweep, Owner: &registry.LeaseOwnerIdentity{}}), badArgument("output.evidence.owner.owner_id")},
		{"a control is a control", output{Kind: registry.OutputCancelled, Control: registry.JSON("{}")}, badArgument("output.control")},
	} {
		t.Run(c.name, func(t *testing.T) { c.want.check(t, rules.ValidateOutput(c.output)) })
	}
}

func TestFilter(t *testing.T) {
	type filter = registry.ProcessListFilter
	for _, c := range []struct {
		name, wanted, definition string
		want                     bool
	}{
		{"a definition is compared as JSON", `{"b":1,"a":0.0}`, `{"a":-0.0, "b":1}`, true},
		{"another definition does not match", `1`, `1.0`, false},
		{"no definition matches no filter for one", `1`, ``, false},
		{"a null definition matches nothing", `null`, `null`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := rules.DefinitionMatcher(registry.JSON(c.wanted))(&registry.ProcessIdentity{Definition: registry.JSON(c.definition)}); got != c.want {
				t.Errorf("got %v", got)
			}
			refusal{}.check(t, rules.ValidateFilter(filter{Status: registry.StatusAny, Definition: registry.JSON(c.wanted)}))
		})
	}
	t.Run("an unknown status is refused", func(t *testing.T) {
		badArgument("filter.status").check(t, rules.ValidateFilter(filter{Status: 99}))
	})
	t.Run("a definition that is no JSON is refused", func(t *testing.T) {
		badArgument("filter.definition").check(t, rules.ValidateFilter(filter{Definition: registry.JSON("{")}))
	})
}
