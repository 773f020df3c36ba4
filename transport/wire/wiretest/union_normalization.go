package wiretest

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// keepKind empties the fields that the kind of a value does not have: the wire
// does not carry them. Nor does it carry the core types, which all records have.
func keepKind(value any) {
	switch v := value.(type) {
	case *registry.ProcessRecord:
		v.EventTypes = rules.CompleteEventTypes(v.EventTypes)
	case *registry.ProcessInput:
		full := *v
		*v = registry.ProcessInput{Kind: full.Kind}
		switch full.Kind {
		case registry.InputToolCall:
			v.Call = full.Call
		case registry.InputEngine:
			v.Engine, v.Payload = full.Engine, full.Payload
		case registry.InputSessionTurn:
			v.CreateRequest, v.TurnInput, v.OutputContract = full.CreateRequest, full.TurnInput, full.OutputContract
		case registry.InputExternal:
			v.Metadata = full.Metadata
		}
	case *registry.ProcessAwaitOutput:
		full := *v
		*v = registry.ProcessAwaitOutput{Kind: full.Kind, Control: full.Control}
		switch full.Kind {
		case registry.OutputSuccess:
			v.Value = full.Value
		case registry.OutputFailure:
			v.Class, v.Code, v.Message, v.Raw = full.Class, full.Code, full.Message, full.Raw
		case registry.OutputCancelled:
			v.Message, v.Raw = full.Message, full.Raw
		case registry.OutputAbandoned:
			v.Evidence = full.Evidence
		}
	case *registry.Selector:
		full := *v
		*v = registry.Selector{Kind: full.Kind}
		switch full.Kind {
		case registry.SelectPointer, registry.SelectPresent:
			v.Text = full.Text
		case registry.SelectConst:
			v.Const = full.Const
		case registry.SelectTemplate:
			v.Text, v.Fields = full.Text, full.Fields
		}
	case *registry.DedupeKey:
		full := *v
		*v = registry.DedupeKey{Kind: full.Kind}
		switch full.Kind {
		case registry.DedupeSelector:
			if v.Selector = full.Selector; v.Selector == nil {
				v.Selector = new(registry.Selector)
			}
		case registry.DedupeConst:
			v.Const = full.Const
		}
	case *registry.CausalRef:
		full := *v
		*v = registry.CausalRef{Kind: full.Kind}
		switch full.Kind {
		case registry.CausalTurn:
			v.SessionID, v.TurnID = full.SessionID, full.TurnID
		case registry.CausalEffect:
			v.SessionID, v.TurnID, v.EffectID = full.SessionID, full.TurnID, full.EffectID
		case registry.CausalToolCall:
			v.SessionID, v.CallID = full.SessionID, full.CallID
		case registry.CausalProcess:
			v.ProcessID = full.ProcessID
		case registry.CausalProcessEvent:
			v.ProcessID, v.Sequence = full.ProcessID, full.Sequence
		case registry.CausalTriggerOccurrence:
			v.OccurrenceID = full.OccurrenceID
		case registry.CausalSessionNode:
			v.SessionID, v.NodeID = full.SessionID, full.NodeID
		}
	}
}
