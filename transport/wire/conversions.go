package wire

import (
	"fmt"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file has the conversions that cannot be generated field by field. Those for tagged unions
// omit the fields that do not belong to the value's kind.

func unknownNumber[E ~int32](number E) string {
	return fmt.Sprintf("has unknown enum value %d", number)
}

// fillProcessRecord omits the core event types, which all records share and which would make up
// half of a small record.
func fillProcessRecord(out *pb.ProcessRecord, in *registry.ProcessRecord) {
	record := *in
	record.EventTypes = rules.DeclaredEventTypes(record.EventTypes)
	fillProcessRecordFields(out, &record)
}

func (d *decoder) processRecord(m *pb.ProcessRecord) registry.ProcessRecord {
	record := d.processRecordFields(m)
	declared := len(record.EventTypes)
	record.EventTypes = rules.CompleteEventTypes(record.EventTypes)
	if declared == 0 {
		record.EventTypes = slices.Clone(record.EventTypes) // they are shared
	}
	return record
}

func processInputToPB(in *registry.ProcessInput) *pb.ProcessInput {
	switch in.Kind {
	case registry.InputToolCall:
		return &pb.ProcessInput{Kind: &pb.ProcessInput_ToolCall_{ToolCall: &pb.ProcessInput_ToolCall{Call: in.Call}}}
	case registry.InputEngine:
		return &pb.ProcessInput{Kind: &pb.ProcessInput_Engine_{Engine: &pb.ProcessInput_Engine{Engine: in.Engine, Payload: in.Payload}}}
	case registry.InputSessionTurn:
		return &pb.ProcessInput{Kind: &pb.ProcessInput_SessionTurn_{SessionTurn: &pb.ProcessInput_SessionTurn{
			CreateRequest: in.CreateRequest, TurnInput: in.TurnInput, OutputContract: in.OutputContract,
		}}}
	case registry.InputExternal:
		return &pb.ProcessInput{Kind: &pb.ProcessInput_External_{External: &pb.ProcessInput_External{Metadata: in.Metadata}}}
	}
	return new(pb.ProcessInput)
}

func (d *decoder) processInput(m *pb.ProcessInput) registry.ProcessInput {
	switch kind := m.GetKind().(type) {
	case *pb.ProcessInput_ToolCall_:
		return registry.ProcessInput{Kind: registry.InputToolCall, Call: kind.ToolCall.GetCall()}
	case *pb.ProcessInput_Engine_:
		return registry.ProcessInput{Kind: registry.InputEngine, Engine: kind.Engine.GetEngine(), Payload: kind.Engine.GetPayload()}
	case *pb.ProcessInput_SessionTurn_:
		turn := kind.SessionTurn
		return registry.ProcessInput{
			Kind: registry.InputSessionTurn, CreateRequest: turn.GetCreateRequest(), TurnInput: turn.GetTurnInput(), OutputContract: turn.GetOutputContract(),
		}
	case *pb.ProcessInput_External_:
		return registry.ProcessInput{Kind: registry.InputExternal, Metadata: kind.External.GetMetadata()}
	}
	return registry.ProcessInput{} // validation reports the valid kinds
}

func causalRefToPB(in *registry.CausalRef) *pb.CausalRef {
	switch in.Kind {
	case registry.CausalTurn:
		return &pb.CausalRef{Kind: &pb.CausalRef_Turn_{Turn: &pb.CausalRef_Turn{SessionId: in.SessionID, TurnId: in.TurnID}}}
	case registry.CausalEffect:
		return &pb.CausalRef{Kind: &pb.CausalRef_Effect_{Effect: &pb.CausalRef_Effect{SessionId: in.SessionID, TurnId: in.TurnID, EffectId: in.EffectID}}}
	case registry.CausalToolCall:
		return &pb.CausalRef{Kind: &pb.CausalRef_ToolCall_{ToolCall: &pb.CausalRef_ToolCall{SessionId: in.SessionID, CallId: in.CallID}}}
	case registry.CausalProcess:
		return &pb.CausalRef{Kind: &pb.CausalRef_Process{Process: in.ProcessID}}
	case registry.CausalProcessEvent:
		return &pb.CausalRef{Kind: &pb.CausalRef_ProcessEvent{ProcessEvent: &pb.CausalRef_Event{ProcessId: in.ProcessID, Sequence: in.Sequence}}}
	case registry.CausalTriggerOccurrence:
		return &pb.CausalRef{Kind: &pb.CausalRef_TriggerOccurrence{TriggerOccurrence: in.OccurrenceID}}
	case registry.CausalSessionNode:
		return &pb.CausalRef{Kind: &pb.CausalRef_SessionNode_{SessionNode: &pb.CausalRef_SessionNode{SessionId: in.SessionID, NodeId: in.NodeID}}}
	}
	return new(pb.CausalRef)
}

func (d *decoder) causalRef(m *pb.CausalRef) registry.CausalRef {
	switch kind := m.GetKind().(type) {
	case *pb.CausalRef_Turn_:
		return registry.CausalRef{Kind: registry.CausalTurn, SessionID: kind.Turn.GetSessionId(), TurnID: kind.Turn.TurnId}
	case *pb.CausalRef_Effect_:
		e := kind.Effect
		return registry.CausalRef{Kind: registry.CausalEffect, SessionID: e.GetSessionId(), TurnID: e.TurnId, EffectID: e.GetEffectId()}
	case *pb.CausalRef_ToolCall_:
		return registry.CausalRef{Kind: registry.CausalToolCall, SessionID: kind.ToolCall.GetSessionId(), CallID: kind.ToolCall.GetCallId()}
	case *pb.CausalRef_Process:
		return registry.CausalRef{Kind: registry.CausalProcess, ProcessID: kind.Process}
	case *pb.CausalRef_ProcessEvent:
		return registry.CausalRef{Kind: registry.CausalProcessEvent, ProcessID: kind.ProcessEvent.GetProcessId(), Sequence: kind.ProcessEvent.GetSequence()}
	case *pb.CausalRef_TriggerOccurrence:
		return registry.CausalRef{Kind: registry.CausalTriggerOccurrence, OccurrenceID: kind.TriggerOccurrence}
	case *pb.CausalRef_SessionNode_:
		return registry.CausalRef{Kind: registry.CausalSessionNode, SessionID: kind.SessionNode.GetSessionId(), NodeID: kind.SessionNode.GetNodeId()}
	}
	return registry.CausalRef{}
}

func selectorToPB(in *registry.Selector) *pb.Selector {
	switch in.Kind {
	case registry.SelectPayload:
		return &pb.Selector{Kind: &pb.Selector_Payload_{Payload: new(pb.Selector_Payload)}}
	case registry.SelectPointer:
		return &pb.Selector{Kind: &pb.Selector_Pointer{Pointer: in.Text}}
	case registry.SelectConst:
		return &pb.Selector{Kind: &pb.Selector_Constant_{Constant: &pb.Selector_Constant{Value: in.Const}}}
	case registry.SelectTemplate:
		return &pb.Selector{Kind: &pb.Selector_Template_{Template: &pb.Selector_Template{Text: in.Text, Fields: rows(in.Fields, fillTemplateField)}}}
	case registry.SelectPresent:
		return &pb.Selector{Kind: &pb.Selector_Present{Present: in.Text}}
	}
	return new(pb.Selector)
}

// selector decodes any depth that protobuf allows. Validation limits it later.
func (d *decoder) selector(m *pb.Selector) registry.Selector {
	switch kind := m.GetKind().(type) {
	case *pb.Selector_Payload_:
		return registry.Selector{Kind: registry.SelectPayload}
	case *pb.Selector_Pointer:
		return registry.Selector{Kind: registry.SelectPointer, Text: kind.Pointer}
	case *pb.Selector_Constant_:
		return registry.Selector{Kind: registry.SelectConst, Const: kind.Constant.GetValue()}
	case *pb.Selector_Template_:
		return registry.Selector{Kind: registry.SelectTemplate, Text: kind.Template.GetText(), Fields: list(d, kind.Template.GetFields(), "fields", (*decoder).templateField)}
	case *pb.Selector_Present:
		return registry.Selector{Kind: registry.SelectPresent, Text: kind.Present}
	}
	return registry.Selector{}
}

func dedupeKeyToPB(in *registry.DedupeKey) *pb.DedupeKey {
	switch in.Kind {
	case registry.DedupeSelector:
		return &pb.DedupeKey{Kind: &pb.DedupeKey_Selector{Selector: pointer(in.Selector, selectorToPB)}}
	case registry.DedupeConst:
		return &pb.DedupeKey{Kind: &pb.DedupeKey_Constant{Constant: in.Const}}
	case registry.DedupeEventIdentity:
		return &pb.DedupeKey{Kind: &pb.DedupeKey_EventIdentity_{EventIdentity: new(pb.DedupeKey_EventIdentity)}}
	}
	return new(pb.DedupeKey)
}

// dedupeKey returns event_identity if there is no message: the default of spec
// 3.8.
func (d *decoder) dedupeKey(m *pb.DedupeKey) registry.DedupeKey {
	switch kind := m.GetKind().(type) {
	case *pb.DedupeKey_Selector:
		return registry.DedupeKey{Kind: registry.DedupeSelector, Selector: optional(d, kind.Selector, "selector", (*decoder).selector)}
	case *pb.DedupeKey_Constant:
		return registry.DedupeKey{Kind: registry.DedupeConst, Const: kind.Constant}
	case *pb.DedupeKey_EventIdentity_:
		return registry.DedupeKey{Kind: registry.DedupeEventIdentity}
	}
	if m == nil {
		return registry.DedupeKey{Kind: registry.DedupeEventIdentity}
	}
	return registry.DedupeKey{}
}

func processAwaitOutputToPB(in *registry.ProcessAwaitOutput) *pb.ProcessAwaitOutput {
	m := &pb.ProcessAwaitOutput{Control: in.Control}
	switch in.Kind {
	case registry.OutputSuccess:
		m.Kind = &pb.ProcessAwaitOutput_Success_{Success: &pb.ProcessAwaitOutput_Success{Value: in.Value}}
	case registry.OutputFailure:
		m.Kind = &pb.ProcessAwaitOutput_Failure_{Failure: &pb.ProcessAwaitOutput_Failure{
			Class: pb.FailureClass(in.Class), Code: in.Code, Message: in.Message, Raw: in.Raw,
		}}
	case registry.OutputCancelled:
		m.Kind = &pb.ProcessAwaitOutput_Cancelled_{Cancelled: &pb.ProcessAwaitOutput_Cancelled{Message: in.Message, Raw: in.Raw}}
	case registry.OutputAbandoned:
		m.Kind = &pb.ProcessAwaitOutput_Abandoned_{Abandoned: &pb.ProcessAwaitOutput_Abandoned{Evidence: pointer(in.Evidence, abandonEvidenceToPB)}}
	}
	return m
}

func (d *decoder) processAwaitOutput(m *pb.ProcessAwaitOutput) registry.ProcessAwaitOutput {
	output := registry.ProcessAwaitOutput{Control: m.GetControl()}
	switch kind := m.GetKind().(type) {
	case *pb.ProcessAwaitOutput_Success_:
		output.Kind, output.Value = registry.OutputSuccess, kind.Success.GetValue()
	case *pb.ProcessAwaitOutput_Failure_:
		f := kind.Failure
		output.Kind, output.Class = registry.OutputFailure, word[registry.FailureClass](d, f.GetClass(), "class")
		output.Code, output.Message, output.Raw = f.GetCode(), f.GetMessage(), f.GetRaw()
	case *pb.ProcessAwaitOutput_Cancelled_:
		output.Kind, output.Message, output.Raw = registry.OutputCancelled, kind.Cancelled.GetMessage(), kind.Cancelled.GetRaw()
	case *pb.ProcessAwaitOutput_Abandoned_:
		output.Kind, output.Evidence = registry.OutputAbandoned, optional(d, kind.Abandoned.GetEvidence(), "evidence", (*decoder).abandonEvidence)
	}
	return output
}

func processLeaseClaimOutcomeToPB(in *registry.ProcessLeaseClaimOutcome) *pb.ProcessLeaseClaimOutcome {
	switch {
	case in.Acquired != nil:
		return &pb.ProcessLeaseClaimOutcome{Outcome: &pb.ProcessLeaseClaimOutcome_Acquired{Acquired: processLeaseToPB(in.Acquired)}}
	case in.Busy != nil:
		return &pb.ProcessLeaseClaimOutcome{Outcome: &pb.ProcessLeaseClaimOutcome_Busy{Busy: processLeaseToPB(in.Busy)}}
	}
	return new(pb.ProcessLeaseClaimOutcome)
}

func (d *decoder) processLeaseClaimOutcome(m *pb.ProcessLeaseClaimOutcome) registry.ProcessLeaseClaimOutcome {
	return registry.ProcessLeaseClaimOutcome{
		Acquired: optional(d, m.GetAcquired(), "acquired", (*decoder).processLease),
		Busy:     optional(d, m.GetBusy(), "busy", (*decoder).processLease),
	}
}

// These three accept enum values from later versions, which a reader can display or pass on.

func (d *decoder) role(number pb.Role, field string) registry.Role {
	return anyWord[registry.Role](d, number, field)
}

func (d *decoder) changeKind(number pb.ChangeKind, field string) registry.ChangeKind {
	return anyWord[registry.ChangeKind](d, number, field)
}

func (d *decoder) scheduleOverlap(number pb.ScheduleOverlap, field string) registry.ScheduleOverlap {
	return anyWord[registry.ScheduleOverlap](d, number, field)
}

func anyWord[T ~uint8, E ~int32](d *decoder, number E, field string) T {
	if number < 0 || number > math.MaxUint8 {
		d.refuse(field, unknownNumber(number))
	}
	return T(number)
}

// changeCursorToPB omits the zero cursor, which means "from now".
func changeCursorToPB(in *registry.ChangeCursor) *pb.ChangeCursor {
	if *in == (registry.ChangeCursor{}) {
		return nil
	}
	return &pb.ChangeCursor{ClusterId: in.ClusterID, Revision: in.Revision}
}
