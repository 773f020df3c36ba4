package check

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// view indexes a history for the checkers.
type view struct {
	*history.History
	options Options
	// judged has the known operations, ordered by revision and then lease time. unknown has the
	// writes that may or may not have taken effect.
	judged, unknown []*history.Op
	// byIndex has all operations.
	byIndex map[int]*history.Op
	// noInfo has the known operations that lack ordering metadata.
	noInfo []*history.Op
	// ended and pruned are the results of prunable.
	ended  map[string]*history.Op
	pruned []*history.Op
}

func newView(h *history.History, options Options) *view {
	v := &view{History: h, options: options, byIndex: make(map[int]*history.Op, len(h.Ops))}
	v.ended, v.pruned = prunable(h.Ops)
	for _, o := range h.Ops {
		v.byIndex[o.Index] = o
		switch {
		case o.Judged() && o.Info.Term == 0:
			v.noInfo = append(v.noInfo, o)
		case o.Judged():
			v.judged = append(v.judged, o)
		case o.Outcome == history.Unknown && !history.IsRead(o.Call):
			v.unknown = append(v.unknown, o)
		}
	}
	slices.SortStableFunc(v.judged, func(a, b *history.Op) int {
		return cmp.Or(cmp.Compare(a.Info.Revision, b.Info.Revision), cmp.Compare(a.Info.LeaseTimeMs, b.Info.LeaseTimeMs),
			cmp.Compare(a.Info.ClockMs, b.Info.ClockMs), cmp.Compare(rank(a), rank(b)), cmp.Compare(a.InvokeNs, b.InvokeNs))
	})
	return v
}

// calms returns the fault-free periods.
func (v *view) calms() []calm {
	return calmTimes(v, slices.DeleteFunc(slices.Clone(v.judged), func(o *history.Op) bool { return history.IsRead(o.Call) }))
}

// rank sorts operations that may have created a revision before those rejected at it.
func rank(o *history.Op) int {
	if o.Outcome == history.OK {
		return 0
	}
	return 1
}

// processOf returns the process that a call concerns. ok is false for several or none.
func processOf(call model.Op) (id string, ok bool) {
	switch op := call.(type) {
	case model.RegisterProcess:
		return op.Registration.ID, true
	case model.RenewProcessLease:
		return op.Lease.ProcessID, true
	case model.CompleteProcessLease:
		return op.Completion.ProcessID, true
	case model.ReleaseForRetry:
		return op.Completion.ProcessID, true
	case model.Park:
		return op.Completion.ProcessID, true
	case model.TransferHandleGrants:
		if len(op.ProcessIDs) == 1 {
			return op.ProcessIDs[0], true
		}
		return "", false
	}
	if field := reflect.ValueOf(call).FieldByName("ProcessID"); field.IsValid() {
		return field.String(), true
	}
	return "", false
}

// grants returns the lease that a claim, reclaim or renewal gave to its caller, or nil.
func grants(o *history.Op) *registry.ProcessLease {
	if o.Outcome != history.OK || o.Answer.Busy {
		return nil
	}
	switch o.Call.(type) {
	case model.ClaimProcessLease, model.ReclaimProcessLease, model.RenewProcessLease:
		return o.Answer.Lease
	}
	return nil
}

// ttlOf returns the TTL that a claim, reclaim or renewal requested.
func ttlOf(call model.Op) uint64 {
	switch op := call.(type) {
	case model.ClaimProcessLease:
		return op.TTLMs
	case model.ReclaimProcessLease:
		return op.TTLMs
	case model.RenewProcessLease:
		return op.TTLMs
	}
	return 0
}

// fenceOf returns a call's fence, or nil.
func fenceOf(call model.Op) *registry.Fence {
	field := reflect.ValueOf(call).FieldByName("Fence")
	if !field.IsValid() {
		return nil
	}
	fence, _ := field.Interface().(*registry.Fence)
	return fence
}

// describe identifies an operation in the details of a violation.
func describe(o *history.Op) string {
	id, _ := processOf(o.Call)
	if o.Whole != nil {
		return fmt.Sprintf("operation %d, %s %s in a batch by %s", o.Whole.Index, model.Name(o.Call), id, o.Client)
	}
	return fmt.Sprintf("operation %d, %s %s by %s", o.Index, model.Name(o.Call), id, o.Client)
}
