package transport

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/transport/pb"
)

// serverCodec extends gRPC's protobuf codec. It lets an [incoming] request decode itself, and sends an
// [outgoing] response as it is.
type serverCodec struct{ encoding.CodecV2 }

func newServerCodec() serverCodec { return serverCodec{encoding.GetCodecV2(protocodec.Name)} }

// Marshal implements encoding.CodecV2.
func (c serverCodec) Marshal(v any) (mem.BufferSlice, error) {
	if out, ok := v.(*outgoing); ok {
		return mem.BufferSlice{mem.NewBuffer(&out.bytes, out)}, nil
	}
	return c.CodecV2.Marshal(v)
}

// Unmarshal implements encoding.CodecV2.
func (c serverCodec) Unmarshal(data mem.BufferSlice, v any) error {
	in, ok := v.(*incoming)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	// gRPC looks for a second message by decoding it into the same value.
	if in.received {
		return errors.New("the call takes one request message, but got another")
	}
	in.received = true
	if !in.fits(data.Len()) {
		if _, pipelined := in.message.(*pb.CarryRequest); pipelined { // which fails the stream at once
			return in.refused
		}
		return nil
	}
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	if encoded := buffer.ReadOnlyData(); bytes.HasPrefix(encoded, gzipMagic) {
		return in.decodeGzip(encoded)
	}
	return in.decode(buffer.ReadOnlyData())
}

// gzipMagic begins a gzip stream. No protobuf message begins with it, because wire type 7 does not
// exist.
var gzipMagic = []byte{0x1f, 0x8b}

// deferredGzip leaves a compressed request for the codec to inflate. gRPC itself would turn 16 KB
// into 16 MiB for any caller, without a charge.
type deferredGzip struct{}

// Type implements grpc.Decompressor.
func (deferredGzip) Type() string { return "gzip" }

// Do implements grpc.Decompressor.
func (deferredGzip) Do(r io.Reader) ([]byte, error) { return io.ReadAll(r) }

// decodeGzip inflates a request twice: first without keeping it, to learn its size.
func (in *incoming) decodeGzip(compressed []byte) error {
	reader, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return fmt.Errorf("cannot decompress the request: %w", err)
	}
	size, err := io.Copy(io.Discard, io.LimitReader(reader, int64(in.limit())+1))
	if err != nil {
		return fmt.Errorf("cannot decompress the request: %w", err)
	}
	if !in.fits(int(size)) {
		return nil
	}
	if size > smallMessage {
		var release func()
		release, in.refused = in.calls.inflated.charge(in.calls.payer(in.ctx), int(size))
		if in.refused != nil {
			return nil
		}
		defer release()
	}
	encoded := make([]byte, size)
	if err := reader.Reset(bytes.NewReader(compressed)); err != nil {
		return err
	}
	if _, err := io.ReadFull(reader, encoded); err != nil {
		return err
	}
	return in.decode(encoded)
}

// outgoing is an encoded response. As the pool of its own buffer, it learns when gRPC has sent the
// last byte.
type outgoing struct {
	mem.NopBufferPool
	bytes []byte
	sent  func()
}

// Put implements mem.BufferPool.
func (o *outgoing) Put(*[]byte) { o.sent() }

// minOutgoing is the capacity of the smallest buffer, since gRPC never calls Put for less than a KB.
const minOutgoing = 4096

// whenSent returns what an interceptor responds with in place of answer, so that sent is called once
// the node no longer holds the response. sent may be called again later.
func whenSent(ctx context.Context, answer any, sent func()) (any, error) {
	if local := localCallOf(ctx); local != nil {
		local.whenSent(sent)
		return answer, nil
	}
	// gRPC's own pool would round 33 KiB up to a MiB.
	message := answer.(proto.Message)
	buffer := make([]byte, 0, max(proto.Size(message), minOutgoing))
	encoded, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(buffer, message)
	if err != nil {
		sent()
		return nil, err
	}
	// gRPC would release this buffer and hold a compressed copy. The call fails only if it is over.
	_ = grpc.SetSendCompressor(ctx, encoding.Identity)
	// gRPC drops the buffers of a broken connection without a call to Put.
	out := &outgoing{bytes: encoded, sent: sent}
	runtime.AddCleanup(out, func(sent func()) { sent() }, sent)
	return out, nil
}
