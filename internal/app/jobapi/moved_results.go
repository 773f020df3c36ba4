package jobapi

import (
	"context"
	"strconv"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file gives workers the step results that were moved to the value store. Only ReadJournal does so: a
// poll that waited for the store would use up the leases of all its jobs. See spec 11.4.

// movedSize returns the size of an entry's result if that was moved, and otherwise 0. e may be nil.
func (s *Service) movedSize(ctx context.Context, jobID string, e *journal.Entry) int {
	var row fsm.Value
	if e != nil && e.Large != nil {
		_ = s.node.Read(ctx, func(v fsm.View) { row, _ = v.MovedResult(jobID, e.Large.SHA256) }) // the worker downloads what this misses
	}
	return int(row.Size)
}

// restoreResults puts the moved results into calls, and reports whether it has got them all. The others stay
// large values, for which a worker waits as usual.
func (s *Service) restoreResults(ctx context.Context, jobID string, calls []*pb.JobCall) (complete bool) {
	var holders []*pb.JobCall
	var results []values.Result
	for _, call := range calls {
		if at := call.LargeValue.GetLocation(); at.GetJobId() == jobID && at.GetEntry() == strconv.FormatUint(call.Sequence, 10) {
			holders = append(holders, call)
			results = append(results, values.Result{At: registry.ValueLocation{ProcessID: jobID, Entry: at.Entry}, SHA256: call.LargeValue.Sha256})
		}
	}
	s.values.ReadMoved(ctx, results)
	complete = true
	for i, result := range results {
		if result.Value != nil {
			holders[i].Value, holders[i].LargeValue = result.Value, nil
		}
		complete = complete && result.Err == nil
	}
	return complete
}
