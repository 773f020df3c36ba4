package wire

import (
	"errors"
	"math"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// grpcCodes maps error codes to gRPC codes for generic tools; the exact code is in the status
// detail. OutcomeUnknown must not map to Unavailable, because proxies and retry policies would
// resend the write.
var grpcCodes = map[registry.Code]codes.Code{
	registry.CodeInvalidArgument:  codes.InvalidArgument,
	registry.CodeNotFound:         codes.NotFound,
	registry.CodeAlreadyExists:    codes.AlreadyExists,
	registry.CodeTerminal:         codes.FailedPrecondition,
	registry.CodeUndeclaredEvent:  codes.FailedPrecondition,
	registry.CodeMissingReplayKey: codes.InvalidArgument,
	registry.CodeReplayConflict:   codes.AlreadyExists,
	registry.CodePayloadRejected:  codes.InvalidArgument,
	registry.CodeNotGranted:       codes.FailedPrecondition,
	registry.CodeLeaseExpired:     codes.FailedPrecondition,
	registry.CodeFenced:           codes.FailedPrecondition,
	registry.CodeTooLarge:         codes.InvalidArgument,
	registry.CodeOverloaded:       codes.ResourceExhausted,
	registry.CodeSessionExpired:   codes.FailedPrecondition,
	registry.CodeLifeEnded:        codes.FailedPrecondition,
	registry.CodeCompacted:        codes.OutOfRange,
	registry.CodeBatchRefused:     codes.FailedPrecondition,
	registry.CodeNotLeader:        codes.Unavailable,
	registry.CodeNoLeader:         codes.Unavailable,
	registry.CodeOutcomeUnknown:   codes.Unknown,
	registry.CodeUnauthenticated:  codes.Unauthenticated,
	registry.CodePermissionDenied: codes.PermissionDenied,
	registry.CodeUnsupported:      codes.Unimplemented,
	registry.CodeCorrupt:          codes.DataLoss,
	registry.CodeInternal:         codes.Internal,
	registry.CodeOtherCluster:     codes.FailedPrecondition,
	registry.CodeQuotaExceeded:    codes.ResourceExhausted,
	registry.CodeHistoryLost:      codes.FailedPrecondition,
	registry.CodeBusy:             codes.FailedPrecondition,
}

// GRPCCode returns the gRPC code for a registry error code.
func GRPCCode(code registry.Code) codes.Code {
	if c, ok := grpcCodes[code]; ok {
		return c
	}
	return codes.Unknown
}

// Errors are sent in trailers, which many HTTP/2 implementations limit to 8 KiB in total. A longer
// message is truncated, and a longer conflicting ref is omitted.
const (
	maxErrorText  = 1 << 10
	maxErrorValue = 1 << 10
)

// ErrorToStatus converts err to a gRPC status error with one [pb.ErrorDetail]. Nil and status
// errors are returned unchanged. Errors that are not a [registry.Error] become Internal.
func ErrorToStatus(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return err
	}
	e := registry.AsError(err)
	code := GRPCCode(e.Code)
	detail := errorToPB(e)
	s, failed := status.New(code, detail.GetMessage()).WithDetails(detail)
	if failed != nil {
		// Cannot happen: the code is not OK, and the strings are valid.
		return status.Error(code, detail.GetMessage())
	}
	return s.Err()
}

// ErrorFromStatus extracts the registry error from a failed call. It returns false if the status
// has no [pb.ErrorDetail], which means that no Holdfast node responded; see [CallError].
func ErrorFromStatus(err error) (*registry.Error, bool) {
	if e, ok := errors.AsType[*registry.Error](err); ok {
		return e, true
	}
	s, ok := status.FromError(err)
	if !ok || s == nil {
		return nil, false
	}
	for _, detail := range s.Details() {
		if m, ok := detail.(*pb.ErrorDetail); ok {
			return errorFromPB(m)
		}
	}
	return nil, false
}

func errorToPB(e *registry.Error) *pb.ErrorDetail {
	f := &e.Fields
	return &pb.ErrorDetail{
		Code:          pb.ErrorCode(e.Code),
		Message:       cut(valid(e.Message)),
		Definite:      e.Definite(),
		Field:         present(f.Field),
		Limit:         f.Limit,
		Value:         f.Value,
		ProcessId:     present(f.ProcessID),
		SessionId:     present(f.SessionID),
		EventType:     present(f.EventType),
		ReplayKey:     present(f.ReplayKey),
		State:         present(f.State),
		FencingToken:  f.FencingToken,
		ExistingHash:  present(f.ExistingHash),
		NewHash:       present(f.NewHash),
		Existing:      short(f.Existing),
		New:           short(f.New),
		LeaderId:      present(f.LeaderID),
		LeaderAddr:    present(f.LeaderAddr),
		RetryAfterMs:  f.RetryAfterMs,
		Operation:     f.Operation,
		OperationCode: present(f.OperationCode),
		MergedInto:    present(f.MergedInto),
		Detail:        present(f.Detail),
	}
}

// errorFromPB returns false if the number cannot be a code. An unknown code
// keeps its number and is not definite.
func errorFromPB(m *pb.ErrorDetail) (*registry.Error, bool) {
	if m.GetCode() <= 0 || m.GetCode() > math.MaxUint16 {
		return nil, false
	}
	code := registry.Code(m.GetCode())
	return &registry.Error{
		Code:    code,
		Message: m.GetMessage(),
		Unknown: code.Info().Definite && !m.GetDefinite(),
		Fields: registry.Fields{
			Field:         m.GetField(),
			Limit:         m.Limit,
			Value:         m.Value,
			ProcessID:     m.GetProcessId(),
			SessionID:     m.GetSessionId(),
			EventType:     m.GetEventType(),
			ReplayKey:     m.GetReplayKey(),
			State:         m.GetState(),
			FencingToken:  m.FencingToken,
			ExistingHash:  m.GetExistingHash(),
			NewHash:       m.GetNewHash(),
			Existing:      m.GetExisting(),
			New:           m.GetNew(),
			LeaderID:      m.GetLeaderId(),
			LeaderAddr:    m.GetLeaderAddr(),
			RetryAfterMs:  m.RetryAfterMs,
			Operation:     m.Operation,
			OperationCode: m.GetOperationCode(),
			MergedInto:    m.GetMergedInto(),
			Detail:        m.GetDetail(),
		},
	}, true
}

// present returns nil for an empty string.
func present(text string) *string {
	if text == "" {
		return nil
	}
	text = valid(text)
	return &text
}

// short is like present, but also returns nil for a long string.
func short(text string) *string {
	if len(text) > maxErrorValue {
		return nil
	}
	return present(text)
}

// valid replaces invalid UTF-8, which protobuf rejects.
func valid(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// cut truncates text to maxErrorText bytes.
func cut(text string) string {
	if len(text) <= maxErrorText {
		return text
	}
	return rules.CutText(text, maxErrorText-len("…")) + "…"
}

// ErrorToPB encodes an error that is embedded in a response rather than returned as its status.
func ErrorToPB(err error) *pb.ErrorDetail { return errorToPB(registry.AsError(err)) }

// ErrorFromPB decodes an embedded error. An invalid code yields an Internal error.
func ErrorFromPB(m *pb.ErrorDetail) *registry.Error {
	if e, ok := errorFromPB(m); ok {
		return e
	}
	return AnswerError(registry.Errorf(registry.CodeInternal, registry.Fields{}, "invalid error code %d", int32(m.GetCode())))
}

func (d *decoder) error(m *pb.ErrorDetail) registry.Error {
	e, ok := errorFromPB(m)
	if !ok {
		d.refuse("code", unknownNumber(m.GetCode()))
		return registry.Error{}
	}
	return *e
}
