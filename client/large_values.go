package client

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

var _ registry.Values = (*Client)(nil)

// transferStall is how long a transfer may make no progress before it starts over on another node. No
// limit applies to the whole transfer, because the link may be slow.
const transferStall = 15 * time.Second

// StoreValue uploads a large value through any node. See [registry.Values].
func (c *Client) StoreValue(ctx context.Context, value registry.JSON) (registry.LargeValue, error) {
	described, begun := rules.DescribeValue(value), new(pb.BeginUploadResponse)
	if err := rules.ValidateUpload(described); err != nil {
		return registry.LargeValue{}, err
	}
	if err := c.call(ctx, "BeginUpload", &pb.BeginUploadRequest{Size: described.Size, Sha256: described.SHA256}, begun); err != nil {
		return registry.LargeValue{}, err
	}
	err := c.transfer(ctx, "UploadValue", func(ctx context.Context, values pb.ValuesClient, progressed func(), options []grpc.CallOption) error {
		stream, err := values.UploadValue(ctx, options...)
		if err != nil {
			return err
		}
		id := begun.GetUploadId()
		for part := range slices.Chunk(value, wire.ValuePartBytes) {
			if stream.Send(&pb.UploadValueRequest{UploadId: id, Data: part}) != nil {
				break // the response has the reason
			}
			id = ""
			progressed()
		}
		response, err := stream.CloseAndRecv()
		described.Receipt = response.GetValue().GetReceipt()
		return err
	})
	if err != nil {
		return registry.LargeValue{}, err
	}
	return described, nil
}

// ReadValue downloads a large value through any node. See [registry.Values].
func (c *Client) ReadValue(ctx context.Context, at registry.ValueLocation) (registry.JSON, error) {
	if err := rules.ValidateValueLocation(at); err != nil {
		return nil, err
	}
	var value registry.JSON
	var want *pb.LargeValue
	request := &pb.ReadValueRequest{Location: &pb.JobValueLocation{JobId: at.ProcessID, Entry: at.Entry, Generation: at.Life}}
	err := c.transfer(ctx, "ReadValue", func(ctx context.Context, values pb.ValuesClient, progressed func(), options []grpc.CallOption) error {
		stream, err := values.ReadValue(ctx, request, options...)
		for value, want = nil, nil; err == nil && len(value) <= registry.MaxValueBytes; progressed() {
			var part *pb.ReadValueResponse
			part, err = stream.Recv()
			want = cmp.Or(want, part.GetValue())
			value = append(slices.Grow(value, max(0, int(min(want.GetSize(), registry.MaxValueBytes))-len(value))), part.GetData()...)
		}
		if err == io.EOF {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if rules.DescribeValue(value).SHA256 != want.GetSha256() {
		return nil, registry.Errorf(registry.CodeCorrupt, registry.Fields{ProcessID: at.ProcessID, Field: rules.FieldValueStore},
			"entry %q of process `%s` was changed in transit: its SHA-256 differs", at.Entry, at.ProcessID)
	}
	return value, nil
}

// transfer retries move like any other call. move must call progressed after each part.
func (c *Client) transfer(ctx context.Context, name string, move func(ctx context.Context, values pb.ValuesClient, progressed func(), options []grpc.CallOption) error) error {
	call := wire.CallNamed[name]
	return c.try(ctx, call, call.Request.New().Interface(), func(ctx context.Context, conn *grpc.ClientConn, options ...grpc.CallOption) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stall := time.AfterFunc(transferStall, cancel)
		defer stall.Stop()
		return move(ctx, pb.NewValuesClient(conn), func() { stall.Reset(transferStall) }, options)
	})
}
