package transport

import (
	"cmp"
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/internal/footprint"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// This file authenticates, measures and charges a request before it is decoded. See ADR 0042.

// requestWindow is the public server's flow control window, and so the most that a call holds before
// its handler reads.
const requestWindow = 64 << 10

// maxUploadPart is the documented limit on a part of a large value, with room for the other fields.
// The limit on transfers bounds such parts, so they are exempt from the budget.
const maxUploadPart = 1<<20 + smallMessage

// incoming is a request to be received. The codec gets it in place of the message. A rejection is
// stored in it, because gRPC would send the codec's error as Internal.
type incoming struct {
	ctx     context.Context
	calls   *calls
	message proto.Message
	// maxBytes limits the encoded size. A decoded size beyond exempt is charged to budget.
	maxBytes, exempt int
	budget           *budget
	// denial is why the caller has not been authenticated, for a call that may do without.
	denial *registry.Error

	received bool
	refused  *registry.Error
	// charged releases the charge. It is nil without one.
	charged func()
}

// limit returns the largest encoded size that the caller may send.
func (in *incoming) limit() int {
	if in.denial != nil {
		return footprint.MaxAnonymousBytes
	}
	return in.maxBytes
}

// fits reports whether a request of this encoded size may be decoded, and rejects it otherwise.
func (in *incoming) fits(size int) bool {
	switch {
	case size <= in.limit():
	case in.denial != nil:
		in.refused = in.denial
	default:
		in.refused = registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: new(uint64(in.maxBytes)), Value: new(uint64(size))},
			"the request has %d bytes, more than the %d allowed", size, in.maxBytes)
	}
	return in.refused == nil
}

// decode fills in the message, unless it is rejected. It returns an error only for malformed bytes.
func (in *incoming) decode(encoded []byte) error {
	if !in.fits(len(encoded)) {
		return nil
	}
	var size int
	size, in.refused = footprint.Of(in.message.ProtoReflect().Descriptor(), encoded)
	in.charge(size)
	if in.refused != nil {
		return nil
	}
	if err := proto.Unmarshal(encoded, in.message); err != nil {
		return err
	}
	// A small batch with templates can cost as much as the largest request.
	if batch, ok := in.message.(*pb.BatchRequest); ok && wire.IsCompact(batch) {
		in.release()
		in.charge(size + wire.OmittedBytes(batch))
	}
	return nil
}

func (in *incoming) charge(size int) {
	if in.refused == nil && size > in.exempt && in.denial == nil {
		in.charged, in.refused = in.budget.charge(in.calls.payer(in.ctx), size)
	}
}

func (in *incoming) release() {
	if in.charged != nil {
		in.charged()
	}
}

// receiving wraps the handler of a unary method, which decodes its request before it calls any
// interceptor. The charge lasts until the call ends, which applies backpressure when the leader's disk
// stalls.
func (c *calls) receiving(method string, handle grpc.MethodHandler) grpc.MethodHandler {
	return func(service any, ctx context.Context, read func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		in := &incoming{ctx: ctx, calls: c, maxBytes: registry.MaxRequestBytes, exempt: smallMessage, budget: c.requests}
		// The pipeline and the HTTP API have authenticated their caller before they read.
		if localCallOf(ctx) == nil {
			in.denial = c.gate.preflight(ctx, method)
		}
		// A lease holder's probe must find another cluster, although that one does not know its token.
		if in.denial != nil && method == pb.Registry_DurabilityTier_FullMethodName {
			in.denial = cmp.Or(c.checkCluster(ctx), in.denial)
		}
		if in.denial != nil && !admitsAnonymous(method) {
			return nil, c.reject(method, in.denial)
		}
		defer in.release()
		return handle(service, ctx, func(request any) error {
			in.message = request.(proto.Message)
			if err := read(in); err != nil || in.refused == nil {
				return err
			}
			if in.denial == nil {
				c.setTrailer(ctx, registry.AnswerInfo{})
			}
			return c.reject(method, in.refused)
		}, intercept)
	}
}

// reject returns the status of a call that ends before the interceptors, and counts it as they would.
func (c *calls) reject(method string, refused *registry.Error) error {
	err := wire.ErrorToStatus(refused)
	counted := c.metrics.of(c.server, method)
	counted.begin()
	counted.end(err)
	return err
}

// receivingStream is the interceptor that does for the messages of a stream what receiving does for a
// unary request.
func (c *calls) receivingStream(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	next := incoming{ctx: stream.Context(), calls: c, maxBytes: wire.MaxMessageBytes, exempt: smallMessage, budget: c.messages}
	switch method := info.FullMethod; {
	case isOpen(method):
		next.denial = c.gate.preflight(next.ctx, method)
	case method == pb.Values_UploadValue_FullMethodName:
		next.exempt = maxUploadPart
	case method == pb.Pipeline_Carry_FullMethodName:
		next.maxBytes = pipeline.MaxMessageBytes
		if denial := c.gate.preflight(next.ctx, method); denial != nil {
			return wire.ErrorToStatus(denial)
		}
	}
	return handle(service, &measuredStream{ServerStream: stream, next: next})
}

// measuredStream charges each message until the next is read, and rejects unknown fields.
type measuredStream struct {
	grpc.ServerStream
	// next is the template for each message.
	next incoming
	// release ends the charge for the previous message. It is nil without one.
	release func()
}

// RecvMsg implements grpc.ServerStream.
func (s *measuredStream) RecvMsg(message any) error {
	if s.release != nil {
		s.release()
		s.release = nil
	}
	in := s.next
	in.message = message.(proto.Message)
	err := s.ServerStream.RecvMsg(&in)
	if in.charged != nil {
		// The goroutine that reads may outlive the handler, so the context ends the last charge.
		stop := context.AfterFunc(in.ctx, in.charged)
		s.release = func() {
			stop()
			in.charged()
		}
	}
	if err != nil {
		return err
	}
	// A pipeline rejects the call that has an unknown field, not the whole stream.
	if _, pipelined := message.(*pb.CarryRequest); in.refused == nil && !pipelined {
		in.refused = wire.CheckKnown(in.message)
	}
	if in.refused != nil {
		return wire.ErrorToStatus(in.refused)
	}
	return nil
}
