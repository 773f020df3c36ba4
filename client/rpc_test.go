package client

import (
	"context"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// Values with all fields set.
var (
	aRef       = wiretest.Full[registry.ProcessExternalRef](3)
	anOutput   = wiretest.Full[registry.ProcessAwaitOutput](6)
	aWait      = wiretest.Full[registry.WaitState](9)
	anAppend   = wiretest.Full[registry.ProcessEventAppendRequest](10)
	anAppended = wiretest.Full[registry.ProcessEventAppendResult](11)
	aStamp     = registry.SessionStamp{ID: "session", Sequence: 3, Floor: 2}
)

// methodCase says of one method what the client must send, and what it must
// make of an answer.
type methodCase struct {
	name   string
	call   func(ctx context.Context, c *Client) (any, error)
	sent   proto.Message
	answer proto.Message
	want   any
}

// methodCases has each method that makes one call. The plain ones are generated.
var methodCases = append(plainMethods, []methodCase{
	{"Batch", func(ctx context.Context, c *Client) (any, error) {
		return c.Batch(ctx, []registry.Operation{operation.AckWake{ProcessID: "p", Sequence: 7}})
	},
		&pb.BatchRequest{Operations: []*pb.BatchOperation{{Operation: &pb.BatchOperation_AckWake{AckWake: &pb.AckWakeRequest{ProcessId: "p", Sequence: 7}}}}},
		wire.BatchResponse(wiretest.Full[[]registry.OperationAnswer](1)), wiretest.Full[[]registry.OperationAnswer](1)},
	{"CreateToken", func(ctx context.Context, c *Client) (any, error) {
		secret, token, err := c.CreateToken(ctx, registry.TokenRequest{Name: "t", Role: registry.RoleApp, TTLMs: 5})
		return secret + token.ID, err
	}, &pb.CreateTokenRequest{Name: "t", Role: pb.Role_ROLE_APP, TtlMs: 5}, &pb.CreateTokenResponse{Secret: "s", Token: &pb.Token{Id: "id"}}, "sid"},
}...)

func TestEveryMethodSendsItsArgumentsAndReadsItsAnswer(t *testing.T) {
	node := newFakeNode(t, nil)
	c := mustDial(t, []string{node.addr})
	stamp := registry.SessionStamp{ID: "session", Sequence: 3, Floor: 2}
	ctx := registry.WithSession(registry.WithReadLevel(t.Context(), registry.Stale), stamp)
	for _, m := range methodCases {
		t.Run(m.name, func(t *testing.T) {
			wire.SetSession(m.sent, wire.SessionStampToPB(stamp))
			wire.SetReadLevel(m.sent, pb.ReadLevel_READ_LEVEL_STALE)
			node.setAnswer(func(context.Context, proto.Message) (proto.Message, registry.AnswerInfo, error) {
				return m.answer, registry.AnswerInfo{}, nil
			})
			got, err := m.call(ctx, c)
			if err != nil {
				t.Fatal(err)
			}
			if !reflect.DeepEqual(got, m.want) {
				t.Errorf("got %+v, want %+v", got, m.want)
			}
			if method := node.methods[len(node.methods)-1]; method != m.name {
				t.Errorf("called %s", method)
			}
			if !proto.Equal(node.last, m.sent) {
				t.Errorf("sent %v, want %v", node.last, m.sent)
			}

			node.setAnswer(refuse(registry.AnswerInfo{}, failure(registry.CodeFenced)))
			got, err = m.call(ctx, c)
			mustBe(t, err, registry.CodeFenced)
			if v := reflect.ValueOf(got); got != nil && !v.IsZero() {
				t.Errorf("%+v beside an error", got)
			}
		})
	}
}

func TestUnreadableAnswerIsInternal(t *testing.T) {
	node := newFakeNode(t, func(context.Context, proto.Message) (proto.Message, registry.AnswerInfo, error) {
		return &pb.GetProcessResponse{}, registry.AnswerInfo{}, nil
	})
	err := readCall(t.Context(), mustDial(t, []string{node.addr}))
	mustBe(t, err, registry.CodeInternal)
	if !strings.Contains(err.Error(), "cannot decode the response") {
		t.Error(err)
	}
}
