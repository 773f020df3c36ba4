package client

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

var _ registry.Streams = (*Client)(nil)

// WriteStreams adds text to the output streams of processes. See [registry.Streams].
func (c *Client) WriteStreams(ctx context.Context, writes []registry.StreamWrite) ([]error, error) {
	response := new(pb.WriteStreamsResponse)
	if err := c.call(ctx, "WriteStreams", wire.StreamWritesToPB(writes), response); err != nil {
		return nil, err
	}
	errs := make([]error, len(writes))
	for _, r := range response.GetRejected() {
		if int(r.GetIndex()) >= len(writes) {
			return nil, protocolError("the node rejected write %d of %d", r.GetIndex(), len(writes))
		}
		errs[r.GetIndex()] = registry.Errorf(registry.CodeByName(r.GetCode()), registry.Fields{ProcessID: writes[r.GetIndex()].ProcessID}, "%s", r.GetMessage())
	}
	return errs, nil
}

// ReadStream returns the text after a cursor, from any node. See [registry.Streams].
func (c *Client) ReadStream(ctx context.Context, query registry.StreamQuery) (registry.StreamPage, error) {
	if err := rules.ValidateStreamQuery(query); err != nil {
		return registry.StreamPage{}, err
	}
	request := &pb.ReadStreamRequest{JobId: query.ProcessID, Stream: query.Stream, Cursor: query.Cursor, WaitMs: query.WaitMs, Token: query.Token}
	response := new(pb.ReadStreamResponse)
	if err := c.call(ctx, "ReadStream", request, response); err != nil {
		return registry.StreamPage{}, err
	}
	return wire.StreamPageFromPB(response), nil
}

// CreateStreamToken returns a token with which a browser can follow one stream. See [registry.Streams].
func (c *Client) CreateStreamToken(ctx context.Context, processID, stream string, ttlMs uint64) (registry.StreamToken, error) {
	response := new(pb.CreateStreamTokenResponse)
	if err := c.call(ctx, "CreateStreamToken", &pb.CreateStreamTokenRequest{JobId: processID, Stream: stream, TtlMs: ttlMs}, response); err != nil {
		return registry.StreamToken{}, err
	}
	return registry.StreamToken{Token: response.GetToken(), ExpiresAtMs: response.GetExpiresAtMs()}, nil
}
