package registry

import "encoding/json"

// JSON is an arbitrary raw JSON value, stored byte for byte as it was sent. Nil means that the
// value is absent, which is distinct from null.
type JSON = json.RawMessage

// SessionScope identifies an application's session, or an agent frame within it. A scope without a
// frame does not include the session's frames. It is unrelated to client [Sessions].
type SessionScope struct {
	SessionID    string `codec:"1,omitempty" form:"session_id"`
	AgentFrameID string `codec:"2,omitempty" form:"agent_frame_id,omitempty"`
}

// ScopeID returns "session:S" or "session:S/frame:F". Distinct scopes can have the same scope ID,
// so it is used only in wake IDs.
func (s SessionScope) ScopeID() string {
	if s.AgentFrameID == "" {
		return "session:" + s.SessionID
	}
	return "session:" + s.SessionID + "/frame:" + s.AgentFrameID
}

// CausalKind says which fields of a CausalRef are set.
type CausalKind uint8

// Values of [CausalKind].
const (
	CausalTurn              CausalKind = 1
	CausalEffect            CausalKind = 2
	CausalToolCall          CausalKind = 3
	CausalProcess           CausalKind = 4
	CausalProcessEvent      CausalKind = 5
	CausalTriggerOccurrence CausalKind = 6
	CausalSessionNode       CausalKind = 7
)

// CausalRef refers to what caused a process. Kind determines which fields are set:
//
//   - turn: SessionID, TurnID
//   - effect: SessionID, EffectID, and optionally TurnID
//   - tool_call: SessionID, CallID
//   - process: ProcessID
//   - process_event: ProcessID, Sequence
//   - trigger_occurrence: OccurrenceID
//   - session_node: SessionID, NodeID
type CausalRef struct {
	Kind         CausalKind `codec:"1,omitempty"`
	SessionID    string     `codec:"2,omitempty"`
	TurnID       *string    `codec:"3,omitempty"`
	EffectID     string     `codec:"4,omitempty"`
	CallID       string     `codec:"5,omitempty"`
	ProcessID    string     `codec:"6,omitempty"`
	Sequence     uint64     `codec:"7,omitempty"`
	OccurrenceID string     `codec:"8,omitempty"`
	NodeID       string     `codec:"9,omitempty"`
}

// Originator identifies who requested a process: a session scope, or the host if Scope is nil.
type Originator struct {
	Scope *SessionScope `codec:"1,omitempty"`
}

// Provenance records who requested a process and what caused it.
type Provenance struct {
	Originator Originator `codec:"1" form:"originator"`
	CausedBy   *CausalRef `codec:"2,omitempty" form:"caused_by"`
}
