package client

import (
	"context"
	"io"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// These methods need more than a plain call, so they are not in generated.go.

// DurabilityTier returns the cluster's durability tier, which it fetches once and caches. Until a
// node has responded it returns [registry.TierInline].
func (c *Client) DurabilityTier() registry.DurabilityTier {
	c.tierMu.Lock()
	defer c.tierMu.Unlock()
	if c.tier == 0 {
		tier, err := ask(c.ctx, c, "DurabilityTier", new(pb.DurabilityTierRequest), new(pb.DurabilityTierResponse), wire.DurabilityTierResult)
		if err != nil || tier == 0 {
			return registry.TierInline
		}
		c.tier = tier
	}
	return c.tier
}

// CheckFence reports whether a fencing token belongs to the current lease of a process, so that an
// external resource can reject a superseded holder. The read is always linearizable, whatever the
// read level of ctx. See [registry.Fences].
func (c *Client) CheckFence(ctx context.Context, processID string, fencingToken uint64) (registry.FenceStatus, error) {
	ctx = registry.WithReadLevel(ctx, registry.Linearizable)
	return ask(ctx, c, "CheckFence", wire.CheckFenceRequest(processID, fencingToken), new(pb.CheckFenceResponse), wire.CheckFenceResult)
}

// Batch applies several operations as one transaction: either all take effect, exactly once, or
// none does. See [registry.Batches].
//
//	answers, err := c.Batch(ctx, []registry.Operation{
//		operation.RegisterProcess{Registration: registration},
//		operation.GrantHandle{Scope: scope, ProcessID: registration.ID},
//		operation.ClaimProcessLease{ProcessID: registration.ID, Owner: owner, TTLMs: 30_000},
//	})
//	…
//	lease := answers[2].Claim.Acquired
func (c *Client) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	encode := wire.CompactBatchRequest
	if !c.options.pipeline { // a user's interceptors expect whole registrations, without templates
		encode = wire.BatchRequest
	}
	request, err := encode(operations)
	if err != nil {
		return nil, err
	}
	answers, err := ask(ctx, c, "Batch", request, new(pb.BatchResponse), wire.BatchResult)
	c.askedForWork(err, answers)
	return answers, err
}

// CreateToken creates a bearer token, and returns its secret and its metadata. See
// [registry.Tokens].
func (c *Client) CreateToken(ctx context.Context, request registry.TokenRequest) (string, registry.Token, error) {
	answer := new(pb.CreateTokenResponse)
	if err := c.call(ctx, "CreateToken", wire.CreateTokenRequest(request), answer); err != nil {
		return "", registry.Token{}, err
	}
	secret, token, err := wire.CreateTokenResult(answer)
	if err != nil {
		return "", registry.Token{}, wire.AnswerError(err)
	}
	return secret, token, nil
}

// SaveBackup streams a backup to receive: see [registry.Admin]. The node that gets the call serves
// it; the client fails over only if the backup cannot start. An interrupted backup is not resumed.
func (c *Client) SaveBackup(ctx context.Context, receive func(registry.BackupPart) error) error {
	ctx, cancel := context.WithCancel(wire.AppendBackupFormat(ctx, registry.OptionsFrom(ctx).BackupFormat))
	defer cancel()
	var stream grpc.ServerStreamingClient[pb.SaveBackupResponse]
	var part *pb.SaveBackupResponse
	request := &pb.SaveBackupRequest{}
	err := c.try(ctx, wire.CallNamed["SaveBackup"], request, func(ctx context.Context, conn *grpc.ClientConn, options ...grpc.CallOption) (err error) {
		if stream, err = pb.NewAdminClient(conn).SaveBackup(ctx, request, options...); err != nil {
			return err
		}
		part, err = stream.Recv()
		return err
	})
	for err == nil {
		if err = receive(registry.BackupPart{Data: part.GetData(), Processes: part.GetProcesses(), AllProcesses: part.GetAllProcesses()}); err != nil {
			return err
		}
		if part, err = stream.Recv(); err == io.EOF {
			return nil
		} else if err != nil {
			return streamError(ctx, err)
		}
	}
	return err
}
