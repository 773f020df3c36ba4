package check

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// single rewrites operations as simpler ones on one process each: a ClaimNext becomes one claim per
// process that it got, and ReleaseForRetry and Park become releases. ops must contain no batches.
func single(ops []*history.Op) (all []*history.Op) {
	for _, o := range spread(ops) {
		switch call := o.Call.(type) {
		case model.ReleaseForRetry:
			o = as(o, model.CompleteProcessLease{Completion: call.Completion}, o.Answer)
		case model.Park:
			o = as(o, model.CompleteProcessLease{Completion: call.Completion}, o.Answer)
		}
		all = append(all, o)
	}
	return all
}

// spread replaces each ClaimNext with the equivalent claims. An unknown one may have claimed any
// process of its kinds.
func spread(ops []*history.Op) (all []*history.Op) {
	work := workOf(ops)
	for _, o := range ops {
		if call, hands := o.Call.(model.ClaimNext); hands {
			all = append(all, claimsOf(o, call, work)...)
		} else {
			all = append(all, o)
		}
	}
	return all
}

// as returns a copy of an operation with another call and response.
func as(o *history.Op, call model.Op, answer model.Answer) *history.Op {
	other := *o
	other.Call, other.Answer = call, answer
	return &other
}

// claimsOf returns the claims that are equivalent to a ClaimNext.
func claimsOf(o *history.Op, call model.ClaimNext, work []*job) (claims []*history.Op) {
	claim := func(id string) model.Op {
		return model.ClaimProcessLease{ProcessID: id, Owner: call.Owner, TTLMs: call.TTLMs}
	}
	for i := range o.Answer.Claims {
		lease := &o.Answer.Claims[i].Lease
		claims = append(claims, as(o, claim(lease.ProcessID), model.Answer{Lease: lease}))
	}
	for _, j := range work {
		if o.Outcome == history.Unknown && j.isFor(call) && (j.ended == nil || j.ended.ReturnNs >= o.InvokeNs) {
			claims = append(claims, as(o, claim(j.ID), o.Answer))
		}
	}
	return claims
}

// job is a process that ClaimNext may dispatch.
type job struct {
	registry.ProcessRegistration
	// added is the first acknowledged registration, or nil. ended is a completion, or nil if there
	// is none or a later generation may exist.
	added, ended *history.Op
}

// workOf returns the processes that clients registered, in order.
func workOf(ops []*history.Op) (work []*job) {
	known := make(map[string]*job)
	livesOnce := !slices.ContainsFunc(ops, prunes)
	for _, o := range ops {
		switch call := o.Call.(type) {
		case model.RegisterProcess:
			r := call.Registration
			if known[r.ID] == nil && o.Outcome != history.Refused {
				known[r.ID] = &job{ProcessRegistration: r}
				work = append(work, known[r.ID])
			}
			if j := known[r.ID]; j != nil && j.added == nil && o.Outcome == history.OK {
				j.added = o
			}
		case model.CompleteProcess:
			if j := known[call.ProcessID]; j != nil && livesOnce && o.Outcome == history.OK {
				j.ended = o
			}
		}
	}
	return work
}

// isFor reports whether a ClaimNext asks for the job's kind.
func (j *job) isFor(call model.ClaimNext) bool {
	return len(call.Kinds) == 0 || slices.Contains(call.Kinds, j.Identity.Kind)
}
