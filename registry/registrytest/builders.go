package registrytest

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"math"

	"github.com/holdfast-registry/holdfast/registry"
)

// longTTL is the TTL of a lease that must not expire during a check.
const longTTL = 10 * 60 * 1000

const maxUint64 = math.MaxUint64

// plain returns a registration for external work, with one custom event type.
func plain(id string) registry.ProcessRegistration {
	return declaring(id, eventType("note"))
}

// declaring returns a plain registration with the given event types.
func declaring(id string, types ...registry.ProcessEventType) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID:          id,
		Input:       registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`null`)},
		Disposition: registry.ExternallyOwned,
		Identity:    registry.ProcessIdentity{Kind: "external"},
		EventTypes:  types,
	}
}

// waking returns a plain registration whose "wake" events wake target with their payload,
// deduplicated by event identity.
func waking(id string, target *registry.SessionScope) registry.ProcessRegistration {
	registration := declaring(id, eventType("note"), wakeType("wake", registry.WakeSpec{Input: payload()}))
	registration.WakeTarget = target
	return registration
}

// fenced returns a plain registration that requires fences and has a custom terminal event type.
func fenced(id string) registry.ProcessRegistration {
	registration := declaring(id, eventType("note"), terminalType("end", registry.StateCompleted, nil))
	registration.Fencing = registry.FencingRequired
	return registration
}

func eventType(name string) registry.ProcessEventType {
	return registry.ProcessEventType{Name: name, PayloadSchema: registry.JSON(`{}`)}
}

func schemaType(name, schema string) registry.ProcessEventType {
	return registry.ProcessEventType{Name: name, PayloadSchema: registry.JSON(schema)}
}

func terminalType(name string, state registry.ProcessState, output *registry.Selector) registry.ProcessEventType {
	t := eventType(name)
	t.Semantics.Terminal = &registry.TerminalSpec{State: state, AwaitOutput: output}
	return t
}

func wakeType(name string, wake registry.WakeSpec) registry.ProcessEventType {
	wake.DedupeKey.Kind = cmp.Or(wake.DedupeKey.Kind, registry.DedupeEventIdentity)
	t := eventType(name)
	t.Semantics.Wake = &wake
	return t
}

func payload() registry.Selector { return registry.Selector{Kind: registry.SelectPayload} }

func pointer(text string) registry.Selector {
	return registry.Selector{Kind: registry.SelectPointer, Text: text}
}

func present(text string) registry.Selector {
	return registry.Selector{Kind: registry.SelectPresent, Text: text}
}

func constant(value string) registry.Selector {
	return registry.Selector{Kind: registry.SelectConst, Const: registry.JSON(value)}
}

func template(text string, fields ...registry.TemplateField) registry.Selector {
	return registry.Selector{Kind: registry.SelectTemplate, Text: text, Fields: fields}
}

func field(name string, selector registry.Selector) registry.TemplateField {
	return registry.TemplateField{Name: name, Selector: selector}
}

// event returns an append request. Without a key it is not idempotent.
func event(eventType, payload, key string) registry.ProcessEventAppendRequest {
	request := registry.ProcessEventAppendRequest{EventType: eventType, Payload: registry.JSON(payload)}
	if key != "" {
		request.Replay = &registry.Replay{Key: key}
	}
	return request
}

// aimed adds a wake target to an append request.
func aimed(request registry.ProcessEventAppendRequest, target registry.SessionScope) registry.ProcessEventAppendRequest {
	request.WakeTargetScope = &target
	return request
}

func success(value string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(value)}
}

func failed(message string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassTimeout, Code: "late", Message: message}
}

func cancelled(message string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: message}
}

func abandoned(writer registry.AbandonWriter, epochMs uint64) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{Writer: writer, EpochMs: epochMs}}
}

// outputs has one output of each kind, by terminal state.
var outputs = []struct {
	state  registry.ProcessState
	output registry.ProcessAwaitOutput
}{
	{registry.StateCompleted, success(`{"b":1,"a":2}`)},
	{registry.StateFailed, failed("too late")},
	{registry.StateCancelled, cancelled("not wanted")},
	{registry.StateAbandoned, abandoned(registry.WriterSweep, 5)},
}

// owner returns an incarnation of an opaque owner.
func owner(name, incarnation string) registry.LeaseOwnerIdentity {
	return registry.LeaseOwnerIdentity{
		OwnerID: name, IncarnationID: incarnation, Liveness: registry.LeaseOwnerLiveness{Kind: registry.LivenessOpaque},
	}
}

// local returns an owner whose death can be detected from the same host and boot.
func local(name, incarnation, host, boot string, pid uint32) registry.LeaseOwnerIdentity {
	o := owner(name, incarnation)
	o.Liveness = registry.LeaseOwnerLiveness{Kind: registry.LivenessLocalProcess, HostID: host, BootID: boot, PID: pid, ProcessStart: "77"}
	return o
}

func signal(name string, ordinal uint64) registry.WaitState {
	return registry.WaitState{Kind: registry.WaitSignal, Name: name, EventType: "signal." + name, Key: "key:" + name, Ordinal: ordinal, SinceMs: 3}
}

func started(name string, atMs uint64) registry.ProcessStarted {
	return registry.ProcessStarted{Owner: owner(name, "i"), StartedAtMs: atMs}
}

// sha returns the digest of a text, formatted as in the spec.
func sha(text string) string {
	digest := sha256.Sum256([]byte(text))
	return hex.EncodeToString(digest[:])
}

// cancel returns a cancellation request. payload must be canonical JSON.
func cancel(processID, payload string) registry.ProcessEventAppendRequest {
	return event("process.cancel_requested", payload,
		"process:"+processID+":cancel_requested:"+sha(`["process.cancel_requested",`+payload+`]`))
}

// mapped converts each item. The result is never nil, so that it encodes as a JSON array.
func mapped[T, R any](items []T, convert func(T) R) []R {
	results := []R{}
	for _, item := range items {
		results = append(results, convert(item))
	}
	return results
}

// idsOf returns the IDs of records, in order.
func idsOf(records []registry.ProcessRecord) []string {
	return mapped(records, func(r registry.ProcessRecord) string { return r.ID })
}

// sequencesOf returns the sequence numbers of events, in order.
func sequencesOf(events []registry.ProcessEvent) []uint64 {
	return mapped(events, func(e registry.ProcessEvent) uint64 { return e.Sequence })
}

// grantedIn returns the process IDs of entries, in order.
func grantedIn(entries []registry.ProcessHandleGrantEntry) []string {
	return mapped(entries, func(e registry.ProcessHandleGrantEntry) string { return e.Grant.ProcessID })
}
