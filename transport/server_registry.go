package transport

import (
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// registryService implements the Registry service. Most methods are generated: they decode the
// arguments, call the backend method of the same name, and return both response and error. The
// status interceptor drops the response of a failed call.
type registryService struct {
	pb.UnimplementedRegistryServer
	backend Backend
	// cpu is held while converting a page.
	cpu cpuSlots
}

// memberLister is implemented by a backend that belongs to a cluster.
type memberLister interface {
	// MemberAddrs returns this node's ID and the addresses of all members, and fills in the call's
	// [registry.AnswerInfo]. Neither method blocks.
	MemberAddrs(ctx context.Context) (self string, addrs []string)
	// MembersHash returns a hash of those addresses.
	MembersHash() uint32
}

// membersHashOf returns 0 if the backend has no members.
func membersHashOf(backend any) uint32 {
	if members, ok := backend.(memberLister); ok {
		return members.MembersHash()
	}
	return 0
}

// DurabilityTier is also the call with which clients probe a node.
func (s *registryService) DurabilityTier(ctx context.Context, _ *pb.DurabilityTierRequest) (*pb.DurabilityTierResponse, error) {
	response := wire.DurabilityTierResponse(s.backend.DurabilityTier())
	if members, ok := s.backend.(memberLister); ok {
		response.NodeId, response.MemberAddrs = members.MemberAddrs(ctx)
	}
	return response, nil
}

func (s *registryService) ClaimNext(ctx context.Context, in *pb.ClaimNextRequest) (*pb.ClaimNextResponse, error) {
	request, err := wire.ClaimNextArguments(in)
	if err != nil {
		return nil, err
	}
	request.DerivesKeys = request.DerivesKeys || wire.Accepts(ctx, wire.DerivesKeys)
	request.IsolateCrashes = request.IsolateCrashes || wire.Accepts(ctx, wire.IsolateCrashes)
	claims, err := s.backend.ClaimNext(ctx, request)
	return wire.ClaimNextResponseFor(ctx, claims), err
}

func (s *registryService) Batch(ctx context.Context, in *pb.BatchRequest) (*pb.BatchResponse, error) {
	operations, err := wire.BatchArguments(in)
	if err != nil {
		return nil, err
	}
	answers, err := s.backend.Batch(ctx, operations)
	return wire.BatchResponseFor(in, answers), err
}

func (s *registryService) ListRetention(ctx context.Context, _ *pb.ListRetentionRequest) (*pb.ListRetentionResponse, error) {
	pruning, err := offered[registry.Pruning](s.backend)
	if err != nil {
		return nil, err
	}
	list, err := pruning.ListRetention(ctx)
	list = slices.DeleteFunc(list, func(rule registry.RetentionRule) bool { return rule.Kind != "" && !callerOf(ctx).MayUse(rule.Kind) })
	return wire.ListRetentionResponse(list), err
}

// offered returns the backend as an optional interface. Backend itself cannot gain methods without
// breaking its implementations.
func offered[T any](backend any) (T, error) {
	calls, ok := backend.(T)
	if !ok {
		return calls, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "this registry does not implement %T", (*T)(nil))
	}
	return calls, nil
}
