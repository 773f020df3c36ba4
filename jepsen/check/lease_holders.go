package check

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// holder is what is known about a process's lease at a revision.
type holder struct {
	lease *registry.ProcessLease
	// endMs is its earliest expiry, in lease time.
	endMs uint64
	// op is the operation that showed the lease.
	op *history.Op
}

// checkHolders checks mutual exclusion of leases in revision order, and checks in real-time order
// that no write was accepted under a stale lease.
func checkHolders(v *view) (violations []Violation, checked, _ string) {
	byProcess := make(map[string][]*history.Op)
	for _, o := range v.judged {
		if id, ok := processOf(o.Call); ok {
			byProcess[id] = append(byProcess[id], o)
		}
	}
	for _, o := range v.unknown {
		if id, ok := processOf(o.Call); ok {
			byProcess[id] = append(byProcess[id], o)
		}
	}
	holders := 0
	for _, id := range slices.Sorted(maps.Keys(byProcess)) {
		found, count := oneHolder(v, byProcess[id])
		violations = append(append(violations, found...), staleAccepted(byProcess[id])...)
		holders += count
	}
	return violations, fmt.Sprintf("%d holders of %d processes", holders, len(byProcess)), ""
}

// oneHolder checks one process's operations in revision order. The unknown ones come last in ops.
func oneHolder(v *view, ops []*history.Op) (violations []Violation, holders int) {
	if slices.ContainsFunc(ops, takesOver) {
		return nil, 0 // the model checks whether the reclaim was allowed
	}
	var now *holder
	for _, o := range ops {
		if o.Outcome == history.Unknown {
			break
		}
		if renew, ok := o.Call.(model.RenewProcessLease); ok && o.Answer.Code == registry.CodeLeaseExpired {
			if now != nil && now.lease.LeaseToken == renew.Lease.LeaseToken && !v.prunedBetween(renew.Lease.ProcessID, now.op, o) && o.Info.LeaseTimeMs < now.earliestEnd(ops, o) {
				violations = append(violations, violated(NoEarlyEnd, "%s was rejected at lease time %d, but according to %s the lease expires at %d",
					describe(o), o.Info.LeaseTimeMs, describe(now.op), now.endMs).about(now.op, o))
			}
			continue
		}
		if release, ok := o.Call.(model.CompleteProcessLease); ok && now != nil && release.Completion.LeaseToken == now.lease.LeaseToken {
			now = nil
		}
		l := o.Answer.Lease
		if l == nil {
			continue
		}
		if now != nil && v.prunedBetween(l.ProcessID, now.op, o) {
			now = nil // it may belong to an earlier generation
		}
		end := l.ExpiresAtMs - o.Info.ClockMs + o.Info.LeaseTimeMs
		if now == nil || now.lease.LeaseToken != l.LeaseToken {
			holders++
			if now != nil && o.Info.LeaseTimeMs < now.earliestEnd(ops, o) {
				violations = append(violations, violated(OneHolder, "%s holds the lease of %s at lease time %d (%s), but according to %s it is held by %s until %d",
					l.Owner.IncarnationID, l.ProcessID, o.Info.LeaseTimeMs, describe(o), describe(now.op), now.lease.Owner.IncarnationID, now.endMs).about(now.op, o))
			}
		}
		now = &holder{l, end, o}
	}
	return violations, holders
}

// takesOver reports whether an operation may have reclaimed a lease from a live holder.
func takesOver(o *history.Op) bool {
	reclaim, is := o.Call.(model.ReclaimProcessLease)
	return is && reclaim.Verdict == registry.VerdictDead && o.Outcome != history.Refused
}

// earliestEnd returns the earliest lease time at which the lease may have expired before an
// operation. Unknown operations may have released it, or renewed it with a shorter TTL.
func (h *holder) earliestEnd(ops []*history.Op, before *history.Op) uint64 {
	end := h.endMs
	for _, o := range slices.Backward(ops) {
		if o.Outcome != history.Unknown {
			break
		}
		if o.InvokeNs > before.ReturnNs {
			continue
		}
		switch call := o.Call.(type) {
		case model.CompleteProcessLease:
			if call.Completion.LeaseToken == h.lease.LeaseToken {
				return 0
			}
		case model.RenewProcessLease:
			if call.Lease.LeaseToken == h.lease.LeaseToken {
				end = min(end, h.op.Info.LeaseTimeMs+call.TTLMs)
			}
		case model.ClaimProcessLease:
			if call.Owner.SameIncarnation(h.lease.Owner) {
				end = min(end, h.op.Info.LeaseTimeMs+call.TTLMs)
			}
		}
	}
	return end
}

// staleAccepted finds writes that were accepted under a lease that, in real time, was already known
// to be released or superseded.
func staleAccepted(ops []*history.Op) (violations []Violation) {
	// over has the first release of each lease to return. shown has the operations whose responses
	// contain a lease, ordered by return time.
	over := make(map[string]*history.Op)
	var shown []*history.Op
	for _, o := range ops {
		if o.Outcome != history.OK {
			continue
		}
		if release, ok := o.Call.(model.CompleteProcessLease); ok {
			token := release.Completion.LeaseToken
			if first := over[token]; first == nil || o.ReturnNs < first.ReturnNs {
				over[token] = o
			}
		}
		if o.Answer.Lease != nil {
			shown = append(shown, o)
		}
	}
	slices.SortFunc(shown, func(a, b *history.Op) int { return int(a.ReturnNs - b.ReturnNs) })
	// greatest[i] is the operation with the greatest fencing token in shown[:i+1].
	greatest := make([]*history.Op, len(shown))
	for i, o := range shown {
		greatest[i] = o
		if i > 0 && greatest[i-1].Answer.Lease.FencingToken >= o.Answer.Lease.FencingToken {
			greatest[i] = greatest[i-1]
		}
	}
	for _, o := range ops {
		fence := usedFence(o)
		if fence == nil || o.Outcome != history.OK {
			continue
		}
		if by := over[fence.LeaseToken]; by != nil && by.ReturnNs < o.InvokeNs {
			violations = append(violations, violated(StaleIsRefused, "%s was accepted under fencing token %d, which %s had released",
				describe(o), fence.FencingToken, describe(by)).about(by, o))
		}
		i, _ := slices.BinarySearchFunc(shown, o.InvokeNs, func(s *history.Op, at int64) int { return int(s.ReturnNs - at) })
		if i > 0 && greatest[i-1].Answer.Lease.FencingToken > fence.FencingToken {
			violations = append(violations, violated(StaleIsRefused, "%s was accepted under fencing token %d, after %s had shown %d",
				describe(o), fence.FencingToken, describe(greatest[i-1]), greatest[i-1].Answer.Lease.FencingToken).about(greatest[i-1], o))
		}
	}
	return violations
}

// usedFence returns the lease that a write was made under. That includes a retried keyed append or
// completion, because the fence is checked first.
func usedFence(o *history.Op) *registry.Fence {
	if renew, ok := o.Call.(model.RenewProcessLease); ok {
		return renew.Lease.Fence()
	}
	return fenceOf(o.Call)
}
