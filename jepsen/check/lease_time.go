package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// The bounds of spec A4 in milliseconds, and the scheduling delay that a busy two-core machine may
// add to them.
const (
	maxSilenceMs = 1000
	roundingMs   = 20
	schedulingMs = 500
)

func ms(ns int64) float64 { return float64(ns) / 1e6 }

// checkLeaseTime compares lease time with the harness's clock.
func checkLeaseTime(v *view) (violations []Violation, checked, _ string) {
	// Only writes are usable. A read returns the time of the last log entry, which may be old, but
	// the entry of a write is no older than its call.
	var writes []*history.Op
	for _, o := range v.judged {
		if !history.IsRead(o.Call) {
			writes = append(writes, o)
		}
	}
	violations = append(notTooFast(writes), leasesOutlive(v, writes)...)
	calms := calmTimes(v, writes)
	var total int64
	for _, c := range calms {
		total += c.toNs - c.fromNs
		violations = append(violations, keepsUp(c.ops)...)
		violations = append(violations, expiredIsFree(c, v)...)
	}
	return violations, fmt.Sprintf("%d writes, %.1f s in %d fault-free periods", len(writes), ms(total)/1e3, len(calms)), ""
}

// notTooFast checks that lease time never advances faster than real time between two responses:
// lease time minus return time never exceeds an earlier operation's lease time minus its invocation
// time.
func notTooFast(ops []*history.Op) (violations []Violation) {
	least, of := 0.0, (*history.Op)(nil)
	for _, o := range ops {
		l := float64(o.Info.LeaseTimeMs)
		if of != nil && l-ms(o.ReturnNs) > least+roundingMs {
			violations = append(violations, violated(NoEarlyEnd, "from %s to %s at most %.1f ms passed, but lease time advanced by %d ms",
				describe(of), describe(o), ms(o.ReturnNs-of.InvokeNs), o.Info.LeaseTimeMs-of.Info.LeaseTimeMs).about(of, o))
			of = nil // later responses are only compared with each other
		}
		if at := l - ms(o.InvokeNs); of == nil || at < least {
			least, of = at, o
		}
	}
	return violations
}

// maxCountedMs is how much lease time an outage may add if the term does not change. If it does,
// the old leader may have appended for maxDeposedMs without a quorum before it stepped down, and
// the next leader may commit those entries.
const (
	maxCountedMs = 2000
	maxDeposedMs = 500
)

// leasesOutlive checks that an outage does not count as lease time. Between a response before it
// and one after it, lease time may advance only by the time in which writes were possible, plus the
// allowance of spec A4.
func leasesOutlive(v *view, writes []*history.Op) (violations []Violation) {
	held := make(map[int]history.Fault)
	for _, f := range v.Faults {
		if f.Phase == history.Held && f.Stops {
			held[f.Number] = f
		}
		begin, stops := held[f.Number]
		if f.Phase != history.End || !stops {
			continue
		}
		before, after := around(writes, begin.AtNs, f.AtNs)
		if before == nil || after == nil {
			continue
		}
		wrote := ms(after.ReturnNs-before.InvokeNs) - ms(f.AtNs-begin.AtNs)
		allowed := wrote + roundingMs
		if before.Info.Term == after.Info.Term {
			allowed += maxCountedMs
		} else {
			allowed += maxDeposedMs + schedulingMs
		}
		if passed := float64(after.Info.LeaseTimeMs - before.Info.LeaseTimeMs); passed > allowed {
			violations = append(violations, violated(LeasesOutlive, "fault %d (%s) blocked all writes for %.0f ms; from %s to %s, writes were possible for %.0f ms, but lease time advanced by %.0f ms",
				f.Number, f.Detail, ms(f.AtNs-begin.AtNs), describe(before), describe(after), wrote, passed).about(before, after))
		}
	}
	return violations
}

// around returns the last write that had returned by fromNs, and the first to return among those
// invoked after toNs.
func around(writes []*history.Op, fromNs, toNs int64) (before, after *history.Op) {
	for _, o := range writes {
		if o.ReturnNs <= fromNs && (before == nil || o.ReturnNs > before.ReturnNs) {
			before = o
		}
		if o.InvokeNs >= toNs && (after == nil || o.ReturnNs < after.ReturnNs) {
			after = o
		}
	}
	return before, after
}

// calm is a fault-free period, as far as the history shows: no fault was active, the term did not
// change, and writes kept returning.
type calm struct {
	fromNs, toNs int64
	ops          []*history.Op
}

// maxPauseNs is the longest gap between writes in a fault-free period. A longer one is an outage,
// whatever its cause.
const maxPauseNs = 500e6

func calmTimes(v *view, writes []*history.Op) (calms []calm) {
	byReturn := slices.Clone(writes)
	slices.SortFunc(byReturn, func(a, b *history.Op) int { return cmp.Compare(a.ReturnNs, b.ReturnNs) })
	var now *calm
	end := func() {
		if now != nil && len(now.ops) > 1 {
			calms = append(calms, *now)
		}
		now = nil
	}
	next, open := 0, make(map[int]bool)
	for _, o := range byReturn {
		for ; next < len(v.Faults) && v.Faults[next].AtNs <= o.ReturnNs; next++ {
			end()
			if f := v.Faults[next]; f.Phase == history.Recovered {
				delete(open, f.Number)
			} else {
				open[f.Number] = true
			}
		}
		if len(open) > 0 {
			continue
		}
		if now != nil && (o.Info.Term != now.ops[0].Info.Term || o.ReturnNs-now.toNs > maxPauseNs) {
			end()
		}
		if now == nil {
			now = &calm{fromNs: o.ReturnNs}
		}
		// An operation invoked before the period may have been affected by a fault. It is skipped
		// unless it is the first, whose response starts the period.
		if o.InvokeNs >= now.fromNs || len(now.ops) == 0 {
			now.ops = append(now.ops, o)
		}
		now.toNs = o.ReturnNs
	}
	end()
	return calms
}

// keepsUp checks that lease time stays within a second of real time.
func keepsUp(ops []*history.Op) (violations []Violation) {
	ahead, of := 0.0, (*history.Op)(nil)
	for _, o := range ops {
		l := float64(o.Info.LeaseTimeMs)
		if of != nil && l-ms(o.InvokeNs) < ahead-maxSilenceMs-schedulingMs {
			violations = append(violations, violated(LeaseTimePasses, "from %s to %s at least %.0f ms passed, but lease time advanced by %d ms",
				describe(of), describe(o), ms(o.InvokeNs-of.ReturnNs), o.Info.LeaseTimeMs-of.Info.LeaseTimeMs).about(of, o))
			of = nil
		}
		if at := l - ms(o.ReturnNs); of == nil || at > ahead {
			ahead, of = at, o
		}
	}
	return violations
}

// expiredIsFree checks that no claim returns Busy because of a lease that should have expired.
func expiredIsFree(c calm, v *view) (violations []Violation) {
	granted := make(map[string][]*history.Op)
	for _, o := range v.judged {
		if l := grants(o); l != nil {
			granted[l.LeaseToken] = append(granted[l.LeaseToken], o)
		}
	}
	for _, o := range c.ops {
		if !o.Answer.Busy || mayBeExtended(o.Answer.Lease, v.unknown) {
			continue
		}
		var last *history.Op
		for _, g := range granted[o.Answer.Lease.LeaseToken] {
			if g.Info.Revision <= o.Info.Revision {
				last = g
			}
		}
		if last == nil || last.InvokeNs < c.fromNs {
			continue
		}
		if passed, ttl := ms(o.InvokeNs-last.ReturnNs), float64(ttlOf(last.Call)); passed > ttl+maxSilenceMs+schedulingMs {
			violations = append(violations, violated(ExpiredIsFree, "%s was Busy %.0f ms after %s had acquired the lease for %.0f ms",
				describe(o), passed, describe(last), ttl).about(last, o))
		}
	}
	return violations
}

// mayBeExtended reports whether an unknown operation may have extended a lease without its holder's
// knowledge.
func mayBeExtended(l *registry.ProcessLease, unknown []*history.Op) bool {
	return slices.ContainsFunc(unknown, func(o *history.Op) bool {
		switch call := o.Call.(type) {
		case model.RenewProcessLease:
			return call.Lease.LeaseToken == l.LeaseToken
		case model.ClaimProcessLease:
			return call.ProcessID == l.ProcessID && call.Owner.SameIncarnation(l.Owner)
		}
		return false
	})
}
