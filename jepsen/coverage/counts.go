package coverage

import (
	"cmp"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// largeBytes is the size at which writing a snapshot overlaps with many client writes.
const largeBytes = 8 << 20

func count[T any](all []T, counts func(T) bool) (n int) {
	for _, one := range all {
		if counts(one) {
			n++
		}
	}
	return n
}

func writes(h *history.History) []*history.Op {
	return slices.DeleteFunc(slices.Clone(h.Ops), func(o *history.Op) bool { return history.IsRead(o.Call) || !o.Returned() })
}

// writesAtFalls counts the writes that were invoked before a leader's last response and got no
// response from that leader. A write invoked later may have reached no node, so it counts only if
// its outcome is unknown, which proves that it was sent.
func writesAtFalls(h *history.History) int {
	all := writes(h)
	leaders := slices.SortedFunc(slices.Values(h.Leaders), func(a, b history.Leader) int { return cmp.Compare(a.Term, b.Term) })
	inFlight := make(map[int]bool)
	for i := 1; i < len(leaders); i++ {
		fallen, next := leaders[i-1], leaders[i]
		var lastNs int64
		for _, o := range all {
			// After that, the next leader may return a client session's stored response from this
			// term.
			if o.Judged() && o.Info.Term == fallen.Term && o.ReturnNs < next.AtNs {
				lastNs = max(lastNs, o.ReturnNs)
			}
		}
		for _, o := range all {
			if lastNs == 0 || o.InvokeNs < fallen.AtNs || o.InvokeNs > next.AtNs || o.ReturnNs <= lastNs {
				continue
			}
			if o.InvokeNs < lastNs || o.Outcome == history.Unknown {
				inFlight[o.Index] = true
			}
		}
	}
	return len(inFlight)
}

// writesOfDeposed counts the writes that were in a leader's log when it stepped down. Only the
// error text distinguishes them from writes whose connection broke.
func writesOfDeposed(h *history.History) int {
	return count(h.Ops, func(o *history.Op) bool { return strings.Contains(o.Error, raft.ErrLeadershipLost.Error()) })
}

func renewedHolds(h *history.History) int {
	return count(h.Holds, func(hold history.Hold) bool { return hold.Renewals > 0 })
}

func holdsOf(use history.Use) func(*history.History) int {
	return func(h *history.History) int {
		return count(h.Holds, func(hold history.Hold) bool { return hold.Use == use })
	}
}

func pausedHolds(h *history.History) int {
	return count(h.Holds, func(hold history.Hold) bool {
		return slices.ContainsFunc(h.Lives, func(l history.Life) bool {
			return l.Worker == hold.Worker && hold.BeganNs < l.PausedNs && l.ResumedNs <= hold.LookedNs
		})
	})
}

// attemptsInHeadroom counts the attempts that ran steps and then completed or suspended their jobs,
// all while the state was over its quota.
func attemptsInHeadroom(h *history.History) int {
	return count(h.Attempts, func(a history.Attempt) bool {
		return len(a.Effects)+len(a.Runs) > 0 && (a.Return == history.Completed || a.Return == history.Waiting) &&
			slices.ContainsFunc(h.Fills, func(f history.Fill) bool { return f.FullNs <= a.BeganNs && a.ReturnNs <= f.FreeingNs })
	})
}

func attemptsThatWaited(h *history.History) int {
	return count(h.Attempts, func(a history.Attempt) bool { return a.Rejected != nil && a.Rejected.Stored })
}

// largeSnapshots counts the large snapshots during which a write was invoked and acknowledged.
func largeSnapshots(h *history.History) int {
	all := writes(h)
	return count(h.Snapshots, func(s history.Snapshot) bool {
		return s.Bytes >= largeBytes && slices.ContainsFunc(all, func(o *history.Op) bool {
			return o.Outcome == history.OK && s.FromNs <= o.InvokeNs && o.ReturnNs <= s.ToNs
		})
	})
}

// overtakingWrites counts the acknowledged writes with a smaller revision than a write that the
// same client invoked earlier. Overlap alone is not enough, because such calls may arrive in order.
func overtakingWrites(h *history.History) (n int) {
	greatest := make(map[string]uint64)
	for _, o := range writes(h) {
		client, _, _ := strings.Cut(o.Client, history.LaneMark)
		if o.Outcome != history.OK {
			continue
		}
		if o.Info.Revision < greatest[client] {
			n++
		}
		greatest[client] = max(greatest[client], o.Info.Revision)
	}
	return n
}
