package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// rig drives a machine entry by entry, and looks after each whether the state
// agrees with itself.
type rig struct {
	testing.TB
	m     *Machine
	index uint64
	term  uint64
	stamp uint64
	// log has what was applied.
	log ReleasedLog
}

// newRig returns a machine in term 1 whose clock stands at 10,000.
func newRig(t testing.TB) *rig {
	r := &rig{TB: t, m: NewMachine(), stamp: 10_000}
	r.takeover(1)
	return r
}

// with is another replica: the same log, applied to another machine.
func (r *rig) with(t testing.TB, m *Machine) *rig {
	return &rig{TB: t, m: m, index: r.index, term: r.term, stamp: r.stamp}
}

// entry applies commands decided in one term and committed in another.
func (r *rig) entry(decidedIn, committedIn uint64, commands ...Command) EntryResult {
	r.Helper()
	data, err := EncodeEntry(Entry{Term: decidedIn, StampMs: r.stamp, Commands: commands})
	if err != nil {
		r.Fatalf("encode: %v", err)
	}
	r.index++
	r.log = append(r.log, ReleasedEntry{Index: r.index, Term: committedIn, Data: data})
	before := r.position().Revision
	result, err := r.m.Apply(r.index, committedIn, data)
	if err != nil {
		r.Fatalf("apply: %v", err)
	}
	if err := errors.Join(r.m.CheckConsistency(), CheckChanges(before, result)); err != nil {
		r.Fatal(err)
	}
	return result
}

// takeover begins a term with the rig's stamp.
func (r *rig) takeover(term uint64) EntryResult {
	r.Helper()
	r.term = term
	return r.entry(term, term, Command{Body: &Takeover{Proposer: "n1", ClusterID: "c1"}})
}

// do applies one command and returns its result.
func (r *rig) do(body Body) Result {
	r.Helper()
	return r.command(Command{Body: body})
}

// fenced applies one command under a fence.
func (r *rig) fenced(body Body, fence *registry.Fence) Result {
	r.Helper()
	return r.command(Command{Body: body, Fence: fence})
}

func (r *rig) command(c Command) Result {
	r.Helper()
	result := r.entry(r.term, r.term, c)
	if result.Refused {
		r.Fatal("the entry was refused")
	}
	return result.Results[0]
}

// must applies one command that may not be refused.
func (r *rig) must(body Body) Result {
	r.Helper()
	return r.done(r.do(body))
}

// done fails if the result is a refusal.
func (r *rig) done(result Result) Result {
	r.Helper()
	if result.Refusal != nil || result.LifeMismatch {
		r.Fatalf("refused: %v, life mismatch %v", result.Refusal, result.LifeMismatch)
	}
	return result
}

// refused fails unless the result is a refusal with a code.
func (r *rig) refused(result Result, code registry.Code) *registry.Error {
	r.Helper()
	if result.Refusal == nil || result.Refusal.Code != code {
		r.Fatalf("refusal %v, want the code %v", result.Refusal, code)
	}
	if result.Process != nil || result.Event != nil || result.Lease != nil {
		r.Fatalf("a refusal came with %+v", result)
	}
	if result.Refusal.Message == "" {
		r.Errorf("a refusal without a text: %+v", result.Refusal)
	}
	return result.Refusal
}

// pass lets milliseconds pass, up to the next entry; tick makes one.
func (r *rig) pass(ms uint64) { r.stamp += ms }

func (r *rig) tick(ms uint64) EntryResult {
	r.Helper()
	r.pass(ms)
	return r.entry(r.term, r.term, Command{Body: &Tick{}})
}

func (r *rig) position() (p Position) {
	r.m.Read(func(v View) { p = v.Position() })
	return p
}

func (r *rig) lease(id string) (lease *registry.ProcessLease) {
	r.m.Read(func(v View) { lease = v.Lease(id, nil) })
	return lease
}

func (r *rig) hash() string {
	r.Helper()
	return hashOfSnapshot(r, r.m.Snapshot())
}

// hashOfRows is the hash of the state without its place in the log.
func (r *rig) hashOfRows() string {
	r.Helper()
	s := r.m.Snapshot()
	s.frozen.Index, s.frozen.Term = 0, 0
	return hashOfSnapshot(r, s)
}

func hashOfSnapshot(t testing.TB, s *Snapshot) string {
	t.Helper()
	hash, err := s.Hash()
	if err != nil {
		t.Fatal(err)
	}
	return hash
}

// want compares two values.
func want[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

// wantCode wants an error of a code, 0 for none.
func wantCode(t testing.TB, what string, err error, code registry.Code) {
	t.Helper()
	want(t, fmt.Sprintf("%s (%v)", what, err), registry.CodeOf(err), code)
}

// fill puts processes into the state without the cost of entries: p000000 and
// so on. change may change each before.
func (r *rig) fill(count int, change func(i int, p *process)) {
	s := r.m.state
	template := row{Record: registration("template", registry.FencingOptional).Record()}
	template.Record.EventTypes = nil
	for i := range count {
		p, err := s.newProcess(&template, s.share)
		if err != nil {
			r.Fatal(err)
		}
		s.Revision++
		p.id, p.life, p.revision = rowID(i), s.Revision, s.Revision
		if change != nil {
			change(i, p)
		}
		s.put(nil, p)
	}
}

// change changes what a process that fill makes has in common with others.
func (p *process) change(change func(r *registry.ProcessRegistration)) {
	common := *p.common
	change(&common)
	p.common = &common
}

func rowID(i int) string { return fmt.Sprintf("p%06d", i) }

// log appends events to a process that fill makes.
func (p *process) log(events ...registry.ProcessEvent) {
	for _, e := range events {
		e.ProcessID, e.Sequence = p.id, uint64(len(p.events))+1
		p.append(&event{ProcessEvent: e})
	}
}

// register registers a process and returns its life.
func (r *rig) register(id string, fencing registry.FencingMode) uint64 {
	r.Helper()
	return r.must(registration(id, fencing)).Process.life
}

func registration(id string, fencing registry.FencingMode) *RegisterProcess {
	return &RegisterProcess{Hash: hashOf(id, fencing), Registration: registry.ProcessRegistration{
		ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("null")},
		Disposition: registry.OwnerBound, Identity: registry.ProcessIdentity{Kind: "external"}, Fencing: fencing,
	}}
}

// work is a process that a worker may run.
func work(id, kind string, disposition registry.RecoveryDisposition) *RegisterProcess {
	body := registration(id, registry.FencingOptional)
	body.Registration.Disposition, body.Registration.Identity.Kind = disposition, kind
	return body
}

// targeting is a process that wakes a session.
func targeting(id, session, frame string) *RegisterProcess {
	body := registration(id, registry.FencingOptional)
	body.Registration.WakeTarget = &registry.SessionScope{SessionID: session, AgentFrameID: frame}
	return body
}

func owner(id, incarnation string) registry.LeaseOwnerIdentity {
	return registry.LeaseOwnerIdentity{OwnerID: id, IncarnationID: incarnation}
}

// neighbour is an owner that is a process of one host.
func neighbour(id string, pid uint32) registry.LeaseOwnerIdentity {
	return registry.LeaseOwnerIdentity{OwnerID: id, IncarnationID: "1", Liveness: registry.LeaseOwnerLiveness{
		Kind: registry.LivenessLocalProcess, HostID: "host", BootID: "boot", PID: pid, ProcessStart: "12345",
	}}
}

// claim is by the owner w, whose incarnation is the token.
func claim(id string, ttlMs uint64, token string) *ClaimProcessLease {
	return &ClaimProcessLease{ProcessID: id, Owner: owner("w", token), TTLMs: ttlMs, LeaseToken: token}
}

func renewal(l registry.ProcessLease, ttlMs uint64) *RenewProcessLease {
	return &RenewProcessLease{
		ProcessID: l.ProcessID, OwnerID: l.Owner.OwnerID, IncarnationID: l.Owner.IncarnationID,
		LeaseToken: l.LeaseToken, FencingToken: l.FencingToken, TTLMs: ttlMs,
	}
}

func release(id, token string) *CompleteProcessLease {
	return &CompleteProcessLease{ProcessID: id, LeaseToken: token}
}

// note is a plain event as the leader decides it; without a key it has no
// replay.
func note(id, payload, key string) *AppendEvent {
	body := &AppendEvent{ProcessID: id, EventType: "note", Payload: registry.JSON(payload), PayloadHash: hashOf("note", payload)}
	if key != "" {
		body.Replay = &registry.Replay{Key: key}
	}
	return body
}

// waking is a note with a wake.
func waking(id, payload, key string) *AppendEvent {
	body := note(id, payload, key)
	body.Wake = &rules.MaterialisedWake{Input: "in", EventIdentity: true}
	return body
}

// noteRefused is a note that the leader refused.
func noteRefused(id, payload, key string) *AppendEvent {
	body := note(id, payload, key)
	body.Refusal = &registry.Error{Code: registry.CodePayloadRejected, Fields: registry.Fields{EventType: "note", Detail: "no good"}}
	return body
}

// ending is a terminal event as the leader decides it.
func ending(id, eventType, payload, key string, output registry.ProcessAwaitOutput) *AppendEvent {
	return &AppendEvent{
		ProcessID: id, EventType: eventType, Payload: registry.JSON(payload), PayloadHash: hashOf(eventType, payload), Replay: &registry.Replay{Key: key},
		TerminalType: true, Terminal: &registry.EventTerminal{State: output.Kind.State(), AwaitOutput: output}, OutputHash: hashOfOutput(output),
	}
}

// completion is a completion as the leader decides it.
func completion(id string, output registry.ProcessAwaitOutput) *CompleteProcess {
	request, err := rules.CompletionRequest(id, output)
	if err != nil {
		panic(err)
	}
	return &CompleteProcess{
		ProcessID: id,
		Ending: Ending{
			EventType: request.EventType, Payload: request.Payload, PayloadHash: hashOf(request.EventType, string(request.Payload)),
			ReplayKey: request.Replay.Key, Terminal: registry.EventTerminal{State: output.Kind.State(), AwaitOutput: output}, OutputHash: hashOfOutput(output),
		},
	}
}

func success(value string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(value)}
}

// hashOfOutput leaves the time of the evidence out, as the leader does.
func hashOfOutput(output registry.ProcessAwaitOutput) []byte {
	if output.Evidence != nil {
		evidence := *output.Evidence
		evidence.EpochMs = 0
		output.Evidence = &evidence
	}
	hash := hashOf("output", dump(output))
	return hash[:]
}

func started(id, by string) *RecordFirstStarted {
	return &RecordFirstStarted{ProcessID: id, Started: registry.ProcessStarted{Owner: owner(by, "1"), StartedAtMs: 7}}
}

func externalRef(id string, ref registry.ProcessExternalRef) *SetExternalRef {
	return &SetExternalRef{ProcessID: id, Ref: ref, Hash: hashOf("external ref", dump(ref))}
}

func abandonRequest(id, by string) *RequestProcessAbandon {
	return &RequestProcessAbandon{ProcessID: id, Request: registry.AbandonRequest{RequestedBy: by, RequestedAtMs: 5, Reason: new("why")}}
}

func waitFor(id, signal string) *SetProcessWait {
	return &SetProcessWait{ProcessID: id, Wait: registry.WaitState{Kind: registry.WaitSignal, Name: signal, EventType: "signal." + signal, Key: "k", Ordinal: 1, SinceMs: 8}}
}

func scope(session, frame string) registry.SessionScope {
	return registry.SessionScope{SessionID: session, AgentFrameID: frame}
}

// grantTo is a grant with a label.
func grantTo(s registry.SessionScope, id, label string) *GrantHandle {
	return NewGrantHandle(s, id, registry.ProcessHandleDescriptor{Label: &label})
}

// hashOf stands for the hashes that the leader makes.
func hashOf(parts ...any) [32]byte { return sha256.Sum256(fmt.Appendf(nil, "%q", parts)) }

// dump is the JSON form of a value.
func dump(v any) string {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		panic(err)
	}
	return out.String()
}

func fullPolicy() *registry.ProcessPolicy {
	return &registry.ProcessPolicy{
		Priority: 9, MaxFailures: 3, Backoff: registry.Backoff{FirstMs: 1000, FactorPercent: 150, LongestMs: 60_000}, AttemptMs: 5000, TotalMs: 90_000,
		Labels: []registry.Label{{Key: "team", Value: "mail"}},
	}
}
