package httpapi

import (
	"encoding/json"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// requestForms decodes the messages whose JSON encoding is defined by package registry. All others
// use their protobuf field names.
var requestForms = byMessage(
	read(wire.ProcessRegistrationToPB), read(wire.ProcessEventTypeToPB), read(wire.ProcessPolicyToPB), read(wire.ProcessExternalRefToPB),
	read(wire.ProcessAwaitOutputToPB), read(wire.ProcessStartedToPB), read(wire.AbandonRequestToPB), read(wire.WaitStateToPB),
	read(wire.ProcessEventAppendRequestToPB), read(wire.SessionScopeToPB), read(wire.ProcessHandleDescriptorToPB),
	read(wire.LeaseOwnerIdentityToPB), read(wire.ProcessLeaseToPB), read(wire.ProcessLeaseCompletionToPB), read(wire.FenceToPB),
	readText(func(text string) (*pb.ChangeCursor, error) {
		cursor, err := registry.ParseChangeCursor(text)
		return wire.ChangeCursorToPB(cursor), err
	}),
)

// answerForms encodes the messages whose JSON encoding is defined by package registry.
var answerForms = byMessage(
	write(wire.ProcessRegistrationFromPB), write(wire.ProcessRecordFromPB), write(wire.ProcessEventFromPB), write(wire.ProcessEventAppendResultFromPB),
	write(wire.ProcessHandleGrantFromPB), write(wire.ProcessHandleGrantEntryFromPB), write(wire.ProcessSessionDeleteReportFromPB),
	write(wire.ProcessLeaseFromPB), write(wire.ProcessLeaseClaimOutcomeFromPB), write(wire.WorkCountFromPB), write(wire.ProcessChangeFromPB),
	write(wire.UsageFromPB), write(wire.BudgetStatusFromPB), write(wire.LimitStepsFromPB),
	write(wire.TokenFromPB), write(wire.ClusterStatusResult), write(wire.VerifyStateResult),
	write(func(m *pb.DurabilityTierResponse) (map[string]any, error) {
		tier, err := wire.DurabilityTierResult(m)
		return map[string]any{"tier": tier, "node_id": m.GetNodeId(), "member_addrs": append([]string{}, m.GetMemberAddrs()...)}, err
	}),
	write(func(m *pb.ChangeCursor) (string, error) { return wire.ChangeCursorFromPB(m).String(), nil }),
	write(func(m *pb.ErrorDetail) (registry.ErrorJSON, error) {
		return registry.ErrorToJSON(wire.ErrorFromPB(m)), nil
	}),
)

// form converts one message.
type form[F any] struct {
	message protoreflect.FullName
	convert F
}

type (
	reader = func(json.RawMessage) (proto.Message, error)
	writer = func(proto.Message) (any, error)
)

func byMessage[F any](forms ...form[F]) map[protoreflect.FullName]F {
	all := make(map[protoreflect.FullName]F)
	for _, f := range forms {
		all[f.message] = f.convert
	}
	return all
}

func formOf[M proto.Message, F any](convert F) form[F] {
	var message M
	return form[F]{message.ProtoReflect().Descriptor().FullName(), convert}
}

func read[T any, M proto.Message, P interface {
	*T
	json.Unmarshaler
}](toPB func(T) M) form[reader] {
	return formOf[M, reader](func(raw json.RawMessage) (proto.Message, error) {
		var value T
		if err := registry.UnmarshalStrict(raw, P(&value)); err != nil {
			return nil, err
		}
		return toPB(value), nil
	})
}

// readText decodes a message that is represented as a JSON string.
func readText[M proto.Message](parse func(string) (M, error)) form[reader] {
	return formOf[M, reader](func(raw json.RawMessage) (proto.Message, error) {
		var text string
		if err := json.Unmarshal(raw, &text); err != nil {
			return nil, invalid("", "expected a string")
		}
		return parse(text)
	})
}

func write[T any, M proto.Message](fromPB func(M) (T, error)) form[writer] {
	return formOf[M, writer](func(m proto.Message) (any, error) { return fromPB(m.(M)) })
}
