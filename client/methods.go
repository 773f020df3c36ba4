package client

import (
	"context"
	"io"
	"iter"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// The methods that do more than to make their call. All others are generated.

// DurabilityTier asks a node once and keeps the answer. Until a node answers it
// returns TierInline.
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

// CheckFence implements registry.Fences. It ignores the read level of the
// context.
func (c *Client) CheckFence(ctx context.Context, processID string, fencingToken uint64) (registry.FenceStatus, error) {
	ctx = registry.WithReadLevel(ctx, registry.Linearizable)
	return ask(ctx, c, "CheckFence", wire.CheckFenceRequest(processID, fencingToken), new(pb.CheckFenceResponse), wire.CheckFenceResult)
}

// Batch implements registry.Batches:
//
//	answers, err := c.Batch(ctx, []registry.Operation{
//		operation.RegisterProcess{Registration: registration},
//		operation.GrantHandle{Scope: scope, ProcessID: registration.ID},
//		operation.ClaimProcessLease{ProcessID: registration.ID, Owner: owner, TTLMs: 30_000},
//	})
//	…
//	lease := answers[2].Claim.Acquired
//
// Either all operations are carried out, once, or none.
func (c *Client) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	request, err := wire.BatchRequest(operations)
	if err != nil {
		return nil, err
	}
	answers, err := ask(ctx, c, "Batch", request, new(pb.BatchResponse), wire.BatchResult)
	c.askedForWork(err, answers)
	return answers, err
}

// CreateToken implements registry.Tokens.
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

// SaveBackup implements registry.Admin. The called node answers, or another one
// if it cannot start. A backup that was interrupted is not continued.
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

// AllProcesses yields all records that match the filter, by ascending id. The
// zero filter selects running processes. It reads page after page, so the whole
// is not one snapshot, but a record that matched the whole time comes exactly
// once. It stops after the first error.
func (c *Client) AllProcesses(ctx context.Context, filter registry.ProcessListFilter) iter.Seq2[registry.ProcessRecord, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return c.ListProcesses(ctx, filter, page)
	})
}

// AllNonTerminal yields all running records, like AllProcesses.
func (c *Client) AllNonTerminal(ctx context.Context) iter.Seq2[registry.ProcessRecord, error] {
	return registry.Each(ctx, c.ListNonTerminal)
}

// AllEvents yields the stored events of a process with a sequence greater than
// after, like AllProcesses. It does not wait for new ones. Errors: NotFound.
func (c *Client) AllEvents(ctx context.Context, processID string, after uint64) iter.Seq2[registry.ProcessEvent, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return c.EventsAfter(ctx, processID, after, page)
	})
}
