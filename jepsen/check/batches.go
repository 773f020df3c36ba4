package check

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// parts replaces each batch by its operations, which get new indexes behind all others. In the
// batches of the workloads each operation makes a revision. So the last one made the revision
// of the batch's answer, and the others the revisions before it. A refused batch stays, for the
// model. Its appends are added all the same: they must not have left an event.
func parts(ops []*history.Op) (all []*history.Op) {
	next := 0
	for _, o := range ops {
		next = max(next, o.Index+1)
	}
	for _, o := range ops {
		batch, is := o.Call.(model.Batch)
		if !is {
			all = append(all, o)
			continue
		}
		if o.Outcome == history.Refused {
			all = append(all, o)
		}
		for i, call := range batch.Ops {
			part := as(o, call, model.Answer{})
			part.Whole, part.Index = o, next
			if o.Outcome == history.OK && i < len(o.Answer.Batch) {
				part.Answer = o.Answer.Batch[i]
				part.Info.Revision -= min(part.Info.Revision, uint64(len(batch.Ops)-1-i))
			}
			if _, appends := call.(model.AppendEvent); appends || o.Outcome != history.Refused {
				all = append(all, part)
				next++
			}
		}
	}
	return all
}

// checkBatches judges, without the model, that no answer has a revision in the middle of a
// batch, and that a batch of unknown outcome has left all of its events or none.
func checkBatches(v *view) (violations []Violation, checked, _ string) {
	in := make(map[uint64]*history.Op)
	batches := make(map[int][]*history.Op)
	for _, o := range v.Ops {
		if o.Whole == nil {
			continue
		}
		batches[o.Whole.Index] = append(batches[o.Whole.Index], o)
		if o.Outcome == history.OK && o.Info.Revision < o.Whole.Info.Revision {
			in[o.Info.Revision] = o.Whole
		}
	}
	last := make(map[string]*history.Op)
	for _, o := range v.judged {
		if by := in[o.Info.Revision]; by != nil && o.Whole != by {
			violations = append(violations, violated(BatchIsWhole, "%s returned at revision %d, in the middle of %s", describe(o), o.Info.Revision, describe(by)).about(by, o))
		}
		if read, ok := o.Call.(model.EventsAfter); ok && read.After == 0 && o.Outcome == history.OK {
			last[read.ProcessID] = o
		}
	}
	for _, o := range v.Ops { // in the order of their calls
		if o.Whole == nil {
			continue
		}
		if each := batches[o.Whole.Index]; v.options.Complete && o.Outcome == history.Unknown && len(each) > 0 && each[0] == o {
			if found := v.halves(o.Whole, each, last); found != nil {
				violations = append(violations, *found)
			}
		}
	}
	return violations, fmt.Sprintf("%d batches", len(batches)), ""
}

// halves finds a batch of unknown outcome of which some events are in the logs and others are
// not. It uses only logs that were read after the batch had returned.
func (v *view) halves(batch *history.Op, each []*history.Op, last map[string]*history.Op) *Violation {
	var there, missing *history.Op
	for _, part := range each {
		call, appends := part.Call.(model.AppendEvent)
		read := last[call.ProcessID]
		if !appends || read == nil || read.InvokeNs < batch.ReturnNs || v.mayBePruned(call.ProcessID) {
			continue
		}
		if slices.ContainsFunc(read.Answer.Events, sameAs(call)) {
			there = read
		} else {
			missing = read
		}
	}
	if there == nil || missing == nil {
		return nil
	}
	found := violated(BatchIsWhole, "%s was partially applied: one event appears in %s, but another is missing from %s", describe(batch), describe(there), describe(missing)).about(batch, there, missing)
	return &found
}
