package wire

import (
	"context"
	"reflect"
	"slices"
	"unsafe"

	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// The jobs of a backlog differ in little more than their IDs and inputs. Encoding and decoding the
// rest for each of them would take an eighth of a short job's CPU time.

// compactKey is the metadata key of a caller that can read compact claims. It is not a request
// field, because older nodes reject unknown fields.
const compactKey = "holdfast-compact"

// AcceptCompactClaims tells the node that the caller decodes its response with [ClaimNextResult].
func AcceptCompactClaims(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, compactKey, "1")
}

// ClaimNextResponseFor is like [ClaimNextResponse], but shortens similar claims if the incoming call
// was made with [AcceptCompactClaims].
func ClaimNextResponseFor(ctx context.Context, answer []registry.ClaimedProcess) *pb.ClaimNextResponse {
	if len(answer) < 2 || len(metadata.ValueFromIncomingContext(ctx, compactKey)) == 0 {
		return ClaimNextResponse(answer)
	}
	out := &pb.ClaimNextResponse{Compact: new(pb.CompactClaims)}
	var whole *registry.ClaimedProcess
	expanded := new(registry.ClaimedProcess)
	for i := range answer {
		claim := &answer[i]
		if whole != nil {
			compact := compactOf(claim, len(out.Claims)-1)
			// Comparing the result keeps this correct when records get new fields.
			expand(expanded, whole, compact)
			if identical(expanded, claim) || reflect.DeepEqual(expanded, claim) {
				out.Compact.Claims = append(out.Compact.Claims, compact)
				continue
			}
		}
		whole, out.Claims = claim, append(out.Claims, claimedProcessToPB(claim))
	}
	return out
}

// identical reports whether two claims have the same bytes in memory, which implies that they are equal.
// Similar claims usually do, because the state machine shares their strings and lists, and this
// comparison is far faster than a deep one.
func identical(a, b *registry.ClaimedProcess) bool {
	type memory [unsafe.Sizeof(*a)]byte
	return *(*memory)(unsafe.Pointer(a)) == *(*memory)(unsafe.Pointer(b))
}

func compactOf(claim *registry.ClaimedProcess, after int) *pb.CompactClaim {
	r := &claim.Record
	return &pb.CompactClaim{
		After: uint32(after), ProcessId: r.ID, Input: r.Input.Metadata, RegistrationHash: r.RegistrationHash, CreatedAtMs: r.CreatedAtMs, Life: r.Life,
		LeaseToken: claim.Lease.LeaseToken, FencingToken: claim.Lease.FencingToken,
	}
}

func expand(to, whole *registry.ClaimedProcess, m *pb.CompactClaim) {
	*to = *whole
	r := &to.Record
	r.ID, r.Input.Metadata, r.RegistrationHash, r.CreatedAtMs, r.Life = m.GetProcessId(), m.GetInput(), m.GetRegistrationHash(), m.GetCreatedAtMs(), m.GetLife()
	to.Lease.ProcessID, to.Lease.LeaseToken, to.Lease.FencingToken = m.GetProcessId(), m.GetLeaseToken(), m.GetFencingToken()
}

// ClaimNextResult decodes the response of ClaimNext, including its compact claims.
func ClaimNextResult(m *pb.ClaimNextResponse) (answer []registry.ClaimedProcess, err error) {
	d := new(decoder)
	wholes, compact := list(d, m.Claims, "claims", (*decoder).claimedProcess), m.GetCompact().GetClaims()
	if len(compact) == 0 {
		return wholes, d.failure()
	}
	answer = make([]registry.ClaimedProcess, 0, len(wholes)+len(compact))
	for i := range wholes {
		for answer = append(answer, wholes[i]); len(compact) > 0 && compact[0].GetAfter() == uint32(i); compact = compact[1:] {
			answer = answer[:len(answer)+1]
			claim := &answer[len(answer)-1]
			expand(claim, &wholes[i], compact[0])
			// A caller may sort or edit the lists of one record.
			r := &claim.Record
			r.EventTypes, r.Policy.Labels, r.LimitKeys = slices.Clone(r.EventTypes), slices.Clone(r.Policy.Labels), slices.Clone(r.LimitKeys)
		}
	}
	if len(compact) > 0 {
		d.refuse("compact.claims.after", "is out of order or names no claim")
	}
	return answer, d.failure()
}
