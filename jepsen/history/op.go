package history

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// Outcome is the result of an operation as its client saw it.
type Outcome string

// The outcomes.
const (
	// OK operations succeeded (Jepsen's :ok).
	OK Outcome = "ok"
	// Refused operations failed with a definite error and had no effect (:fail).
	Refused Outcome = "refused"
	// Unknown operations may take effect at any time after they were sent, or never (:info). An
	// operation in flight is unknown.
	Unknown Outcome = "unknown"
)

// Pending is the return time of an operation that has not returned.
const Pending int64 = -1

// LaneMark separates a client's name from a lane number, as in "c1/2". The lanes of a client make
// calls concurrently, each one call at a time.
const LaneMark = "/"

// Op is one operation.
type Op struct {
	Index  int
	Client string
	Call   model.Op
	// InvokeNs and ReturnNs are the invocation and completion times.
	InvokeNs, ReturnNs int64
	Outcome            Outcome
	Answer             model.Answer
	// Error is the text of the error, if there was one.
	Error string
	// Info is the response metadata, or zero if there was no response.
	Info registry.AnswerInfo
	// Whole is the batch that this operation was extracted from, if any.
	Whole *Op
}

// Returned reports whether the operation has completed, with any outcome.
func (o *Op) Returned() bool { return o.ReturnNs != Pending }

// Judged reports whether the state machine responded to the operation, with a result or an error,
// at a known revision. It is false for errors that do not depend on the state, such as NotLeader.
func (o *Op) Judged() bool {
	switch o.Outcome {
	case OK:
		return true
	case Refused:
		return ofState(o.Answer.Code)
	}
	return false
}

// IsRead reports whether a call is read-only.
func IsRead(call model.Op) bool {
	switch call.(type) {
	case model.GetProcess, model.ListProcesses, model.ListNonTerminal, model.EventsAfter, model.RecentEvents,
		model.CountEventsThrough, model.WakeEventsAfter, model.GetProcessLease, model.ListHandleGrants,
		model.HasHandleGrant, model.HandleGrantsForProcess, model.CheckFence:
		return true
	}
	return false
}

// ofState reports whether an error code depends on the state, and can therefore be checked.
func ofState(code registry.Code) bool {
	switch code {
	case registry.CodeNotFound, registry.CodeAlreadyExists, registry.CodeTerminal, registry.CodeUndeclaredEvent,
		registry.CodeMissingReplayKey, registry.CodeReplayConflict, registry.CodePayloadRejected,
		registry.CodeNotGranted, registry.CodeLeaseExpired, registry.CodeFenced, registry.CodeLifeEnded,
		registry.CodeBatchRefused:
		return true
	}
	return false
}

// Phase is a stage of a fault.
type Phase string

// The phases.
const (
	Begin Phase = "begin"
	// Held is when the fault is fully injected.
	Held Phase = "held"
	// End is when the harness starts to heal the fault.
	End Phase = "end"
	// Recovered is when a leader served through every node again.
	Recovered Phase = "recovered"
)

// The names of faults that Holdfast itself causes, rather than a nemesis. Package check maps each
// to the guarantee that it violates.
const (
	// NodeExit is an unexpected exit of a node.
	NodeExit = "node exit"
	// Intrusion is an unauthorized call that succeeded.
	Intrusion = "intrusion"
	// OldCopy is a node that kept running with a rolled-back data directory.
	OldCopy = "old copy"
	// StrandedClient is a running client that did not reach the cluster after a fault.
	StrandedClient = "stranded client"
	// LostLease is a lease that its holder lost while the nodes were replaced.
	LostLease = "lost lease"
)

// Fault records that a fault reached a phase.
type Fault struct {
	// Name is the nemesis, and Number identifies the fault within the run.
	Name   string `json:"name"`
	Number int    `json:"number"`
	Phase  Phase  `json:"phase"`
	// Detail describes the fault and its targets.
	Detail string `json:"detail,omitempty"`
	// Stops means that no quorum can have written between Held and End.
	Stops bool  `json:"stops,omitempty"`
	AtNs  int64 `json:"at_ns"`
}

// History is the complete record of a run.
type History struct {
	Ops        []*Op
	Streams    []*Stream
	Complaints []Complaint
	Faults     []Fault
	Notes      []Note
	Work
	Nodes
	SDK SDK
	// State is the final comparison of the replicas, or nil if the run did not get that far.
	State *registry.StateReport
}

// With returns a copy of the history with other operations.
func (h *History) With(ops []*Op) *History {
	other := *h
	other.Ops = ops
	return &other
}

// Note is a remark of the harness.
type Note struct {
	Text string `json:"text"`
	AtNs int64  `json:"at_ns"`
}

// Describe formats an operation and its result as one line.
func Describe(o *Op) string {
	args, err := compact(o.Call)
	if err != nil {
		return err.Error()
	}
	text := fmt.Sprintf("%d %s %s %s -> %s", o.Index, o.Client, model.Name(o.Call), args, o.Outcome)
	if o.Answer.Code != 0 {
		text += " " + o.Answer.Code.String()
	}
	if o.Answer.Busy {
		text += " Busy"
	}
	if l := o.Answer.Lease; l != nil {
		text += fmt.Sprintf(" %s %d", l.Owner.IncarnationID, l.FencingToken)
	}
	if e := o.Answer.Event; e != nil {
		text += fmt.Sprintf(" event %d", e.Sequence)
	}
	if o.Info.Term != 0 {
		text += fmt.Sprintf(" (revision %d, lease time %d, term %d)", o.Info.Revision, o.Info.LeaseTimeMs, o.Info.Term)
	}
	return text
}
