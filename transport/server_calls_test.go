package transport

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// callRow is one call: the arguments that the backend must get, the answer that the
// caller must get, nil for none, and how both are sent.
type callRow struct {
	method  string
	args    []any
	want    any
	request func(args []any) proto.Message
	result  func(proto.Message) (any, error)
}

// Arguments of calls, each field set.
var (
	aRegistration = wiretest.Full[registry.ProcessRegistration](1)
	aRef          = wiretest.Full[registry.ProcessExternalRef](2)
	aFence        = wiretest.Full[*registry.Fence](3)
	anOutput      = wiretest.Full[registry.ProcessAwaitOutput](6)
	anAppend      = wiretest.Full[registry.ProcessEventAppendRequest](10)
	aScope        = wiretest.Full[registry.SessionScope](11)
	otherScope    = wiretest.Full[registry.SessionScope](12)
	anOwner       = wiretest.Full[registry.LeaseOwnerIdentity](14)
	aLease        = wiretest.Full[registry.ProcessLease](15)
)

// callRows has each call that is not a stream. The plain ones are generated.
var callRows = append(plainCalls, []callRow{
	{"DurabilityTier", nil, answerOf[registry.DurabilityTier](), func([]any) proto.Message { return new(pb.DurabilityTierRequest) }, result(wire.DurabilityTierResult)},
	{"Batch", []any{[]registry.Operation{operation.RegisterProcess{Registration: aRegistration}, operation.AckWake{ProcessID: "p", Sequence: 7}}}, answerOf[[]registry.OperationAnswer](),
		func(args []any) proto.Message {
			request, err := wire.BatchRequest(args[0].([]registry.Operation))
			if err != nil {
				panic(err)
			}
			return request
		}, result(wire.BatchResult)},
	{"CreateToken", []any{wiretest.Full[registry.TokenRequest](1)}, answerOf[registry.Token](),
		func(args []any) proto.Message { return wire.CreateTokenRequest(args[0].(registry.TokenRequest)) },
		result(func(m *pb.CreateTokenResponse) (registry.Token, error) {
			_, token, err := wire.CreateTokenResult(m)
			return token, err
		})},
}...)

// result makes results of all calls look alike.
func result[M proto.Message, T any](read func(M) (T, error)) func(proto.Message) (any, error) {
	return func(m proto.Message) (any, error) { return read(m.(M)) }
}

// call makes the call, and returns its answer.
func (row callRow) call(ctx context.Context, to *callTo) (any, error) {
	call := wire.CallNamed[row.method]
	answer := call.Answer.New().Interface()
	if err := to.Invoke(ctx, call.Method, row.request(row.args), answer); err != nil || row.result == nil {
		return nil, err
	}
	return row.result(answer)
}

func rowOf(t *testing.T, method string) callRow {
	t.Helper()
	for _, row := range callRows {
		if row.method == method {
			return row
		}
	}
	t.Fatalf("no row for %s", method)
	return callRow{}
}

// TestEveryMethodHasARow keeps the table as complete as the .proto files.
func TestEveryMethodHasARow(t *testing.T) {
	for name, call := range wire.CallNamed {
		if !call.Stream && call.Service != pb.Jobs_ServiceDesc.ServiceName { // those have tests of their own
			rowOf(t, name)
		}
	}
}
