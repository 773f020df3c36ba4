package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

type sharedRegistration = sharedWrite[*pb.RegisterProcessRequest, registry.ProcessRecord]

// RegisterProcess creates a process. It is idempotent: if an equal registration is already
// stored, its record is returned unchanged, even if the process has finished. See spec 5.2.
// If another process holds its [registry.UniqueKey] or [registry.DebounceKey], that one's record is returned.
// Concurrent registrations may share a call.
//
// Errors: InvalidArgument, TooLarge, AlreadyExists (a different registration has this ID).
func (c *Client) RegisterProcess(ctx context.Context, registration registry.ProcessRegistration) (registry.ProcessRecord, error) {
	request := wire.RegisterProcessRequest(registration)
	// Only a registration that is sent alone can share its log entry with a waiting claim.
	defer c.registering.Add(-1)
	if c.registering.Add(1) > maxSenders && c.sessions != nil && !rules.Merges(&registration) && c.mayShare(ctx, proto.Size(request)) {
		if record, err := c.registrations.write(ctx, proto.CloneOf(request)); err != errSendAlone {
			return record, err
		}
	}
	return ask(ctx, c, "RegisterProcess", request, new(pb.RegisterProcessResponse), wire.RegisterProcessResult)
}

// sendRegistrations sends one group as a batch. If that is rejected, each is repeated on its own.
func (c *Client) sendRegistrations(group []*sharedRegistration) error {
	ctx, release := groupContext(c.ctx, group)
	defer release()
	request := &pb.BatchRequest{Operations: make([]*pb.BatchOperation, len(group))}
	for i, write := range group {
		request.Operations[i] = &pb.BatchOperation{Operation: &pb.BatchOperation_RegisterProcess{RegisterProcess: write.item}}
	}
	answers, err := ask(ctx, c, "Batch", request, new(pb.BatchResponse), wire.BatchResult)
	if err != nil && ctx.Err() != nil && registry.IsDefinite(err) {
		return errSendAlone
	}
	for i, write := range group {
		if i < len(answers) && answers[i].Record != nil {
			write.result = *answers[i].Record
		} else {
			write.err = errSendAlone
		}
	}
	return err
}
