package jobapi

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file stores the inputs of a workflow, or of a plain handler with a language, and the entry that
// lists them. Spec 17.3.

const (
	maxCallsBytes   = 32 << 10
	maxRuntimeBytes = 256
	maxDigestBytes  = 64
	// maxTracedPathBytes leaves room for the name of a group or of a repeated wait after the longest path.
	maxTracedPathBytes = journal.MaxPathBytes + 64
)

func (a *attempt) writesTurns() bool { return rules.WritesTurns(&a.job) }

// mustBeListed reports whether the outcome of a record may be stored only together with its turns entry.
func mustBeListed(r *pb.JobRecord) bool {
	switch r.What.(type) {
	case *pb.JobRecord_Take, *pb.JobRecord_Fired, *pb.JobRecord_Canceled, *pb.JobRecord_Continued:
		return true
	}
	return false
}

// checkTurns validates the workflow fields of a request, as far as that needs no job.
func checkTurns(in *pb.JobAdvance) error {
	inputs, callsBytes := in.Turns.GetInputs(), 0
	for _, text := range in.Turns.GetCalls() {
		callsBytes += len(text)
	}
	switch {
	case in.Turns == nil:
	case in.Turns.Write == 0:
		return invalid("turns.write", "the writes of an attempt are counted from 1")
	case len(inputs) > rules.MaxInputs:
		return invalid("turns.inputs", "a write can have %d inputs", rules.MaxInputs)
	case len(in.Turns.Calls) > rules.MaxCallTexts || callsBytes > maxCallsBytes:
		return invalid("turns.calls", "a write can describe its calls in %d texts and %d bytes", rules.MaxCallTexts, maxCallsBytes)
	case len(in.Turns.Runtime) > maxRuntimeBytes:
		return invalid("turns.runtime", "the runtime can have %d bytes", maxRuntimeBytes)
	case len(inputs) > 0 && hasWaits(in):
		return invalid("waits", "a request with inputs cannot have waits or until_ms: deliver the inputs first")
	}
	for i, path := range inputs {
		if path == "" || len(path) > maxTracedPathBytes || slices.Contains(inputs[:i], path) {
			return invalid("turns.inputs", "inputs must be distinct paths of 1 to %d bytes", journal.MaxPathBytes)
		}
	}
	for i, r := range in.Records {
		if len(r.Digest) > maxDigestBytes {
			return errorAt("records", i, invalid("digest", "a digest can have %d bytes", maxDigestBytes))
		}
		if mustBeListed(r) && !slices.Contains(inputs, r.Path) {
			return errorAt("records", i, invalid("path", "the record is an input, so turns.inputs must list its path"))
		}
	}
	return nil
}

func hasWaits(in *pb.JobAdvance) bool {
	return len(in.Waits) > 0 || in.UntilMs > 0 || in.WaitChanges != nil
}

// checkSort fails a job whose worker follows the other protocol.
func (d *advance) checkSort() error {
	ofWorkflow := func(r *pb.JobRecord) bool { return r.Digest != "" || r.GetInterrupted().GetTurn() > 0 }
	isSelect := func(w *pb.JobWait) bool { return len(w.Members) > 0 }
	switch in := d.in; {
	case !d.writesTurns() && (in.Turns != nil || in.UntilMs > 0 || in.WaitChanges != nil || slices.ContainsFunc(in.Records, ofWorkflow)):
		return jobs.Fatal(rules.FailureInvalidStep, "the job is not a workflow and its poll has declared no language, so its worker must not send turns, until_ms, wait_changes, digest or turn")
	case d.writesTurns() && (len(in.Trace) > 0 || in.Provisional || slices.ContainsFunc(in.Waits, isSelect)):
		return jobs.Fatal(rules.FailureInvalidStep, "the attempt records turns, so its worker must not send trace, provisional or members")
	}
	return nil
}

// storedTurns returns the entry that makes the whole request a repeat, or nil. A request that needs no
// journal relies on the replay keys instead.
func (d *advance) storedTurns() *journal.Entry {
	if d.in.Turns == nil || d.replay == nil {
		return nil
	}
	return d.replay.Turns(d.lease.FencingToken, d.in.Turns.Write)
}

// superseded reports whether the request is a delayed copy, whose worker has written again since.
func (d *advance) superseded() bool {
	return d.in.Turns != nil && d.replay.Turns(d.lease.FencingToken, d.in.Turns.Write+1) != nil
}

// inputOf returns the outcome of a record that must be listed. It has none if an offer is no longer valid.
func (d *advance) inputOf(ctx context.Context, r *pb.JobRecord) (jobs.WaitState, error) {
	entry := &journal.Entry{Kind: journal.KindFired, Path: journal.Path(r.Path)}
	scopes := []journal.Path{journal.ScopeSleep, journal.ScopeTimeout}
	switch what := r.What.(type) {
	case *pb.JobRecord_Take:
		return d.take(ctx, entry.Path, what.Take)
	case *pb.JobRecord_Canceled:
		entry.Kind, entry.Value = journal.KindCanceled, orNull(what.Canceled)
		scopes = []journal.Path{journal.ScopeCancel}
	case *pb.JobRecord_Continued:
		entry.Kind, entry.Value = journal.KindContinued, orNull(what.Continued)
		scopes = []journal.Path{journal.ScopeContinue}
	}
	if !slices.Contains(scopes, entry.Path.Parent()) || journal.Path(entry.Path.Name()).Check() != nil {
		return jobs.WaitState{}, jobs.Fatal(rules.FailureInvalidStep, "the path %q of a %s record must be a name in one of the scopes %q", r.Path, entry.Kind, scopes)
	}
	if err := registry.CheckJSON("value", orNull(entry.Value)); err != nil {
		return jobs.WaitState{}, jobs.Fatal(rules.FailureInvalidStep, "cannot store %q: %v", r.Path, err)
	}
	return jobs.WaitState{Outcome: entry}, nil
}

func (d *advance) take(ctx context.Context, path journal.Path, id string) (jobs.WaitState, error) {
	p, err := d.check(ctx, path)
	if err != nil || !p.canBeTaken() || takeID(p.WaitState) != id {
		return jobs.WaitState{}, err
	}
	if p.Outcome.Kind == journal.KindReceived {
		d.replay.Reserve(p.Offer)
	}
	return p.WaitState, nil
}

// appendInput adds the writes of an input. The closing of a question is harmless alone, so it comes first,
// and leaves the atomic batch room for all inputs.
func appendInput(writes []journal.Write, input jobs.WaitState) []journal.Write {
	if input.Closing != nil {
		writes = slices.Insert(writes, 0, journal.Write{Entry: input.Closing})
	}
	if input.Outcome != nil {
		writes = append(writes, journal.Write{Entry: input.Outcome, Atomic: true})
	}
	return writes
}

func isAtomic(w journal.Write) bool { return w.Atomic }

// newTurns returns the entry that ends the request's write, given those of its records.
func (d *advance) newTurns(entries []*journal.Entry) *journal.Entry {
	m := d.in.Turns
	turns := &journal.Entry{Kind: journal.KindTurns, FencingToken: d.lease.FencingToken}
	turns.WorkflowFields = journal.WorkflowFields{Write: m.Write, Calls: m.Calls, StartedMs: m.StartedMs, Runtime: m.Runtime}
	for _, path := range pathsOf(m.Inputs) {
		isOutcome := func(e *journal.Entry) bool { return e != nil && e.Path == path && callTypes[e.Kind].done }
		// A request that needs no journal lists only its results, and outcomes that its worker has read.
		if d.replay == nil || d.replay.Outcome(path) != nil || slices.ContainsFunc(entries, isOutcome) {
			turns.Inputs = append(turns.Inputs, path)
		}
	}
	return turns
}

// reportTurns completes the status of a write. The worker needs the values of all its takes at once.
func (d *advance) reportTurns(turns *journal.Entry) error {
	d.status.Turns = turnsOf(turns)
	d.status.Turns.Calls = nil // the worker has them
	if slices.ContainsFunc(d.in.Records, mustBeListed) && !d.room.take(proto.Size(d.status)) {
		return registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the write is stored, but the response has no room for its values: repeat it")
	}
	return nil
}

func turnsOf(e *journal.Entry) *pb.JobTurns {
	m := &pb.JobTurns{Write: e.Write, Calls: e.Calls, StartedMs: e.StartedMs, Runtime: e.Runtime, AtMs: e.AtMs}
	for _, path := range e.Inputs {
		m.Inputs = append(m.Inputs, string(path))
	}
	return m
}
