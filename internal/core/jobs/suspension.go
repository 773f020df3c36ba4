package jobs

import (
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file turns the pending waits of a job into its suspension. Spec 9.4.

// Condition is what pending waits need. Any one of its parts may be enough.
type Condition struct {
	UntilMs  uint64
	Signals  bool
	Names    WaitNames
	Children []registry.ChildWait
	// JobID names another job to finish, which need not be a child. A suspension has room for one.
	JobID string
}

// ChildCondition is met when a child has finished.
func ChildCondition(id string) Condition {
	return Condition{Children: []registry.ChildWait{{ProcessIDs: []string{id}}}}
}

// Add widens the condition, so that it is also met when other is.
func (c *Condition) Add(other Condition) {
	if other.UntilMs > 0 && (c.UntilMs == 0 || other.UntilMs < c.UntilMs) {
		c.UntilMs = other.UntilMs
	}
	c.Signals = c.Signals || other.Signals
	c.Names.Add(other.Names)
	c.Children = append(c.Children, other.Children...)
	c.JobID = max(c.JobID, other.JobID)
}

// Parking returns the request that suspends a job until the condition is met. read is the last event
// that the attempt has seen.
func (c *Condition) Parking(read uint64, provisional bool) registry.Parking {
	parking := registry.Parking{AfterSequence: read, Until: registry.Moment{AtMs: min(c.UntilMs, math.MaxInt64)}, ProcessID: c.JobID, Provisional: provisional}
	c.Names.Record(&parking)
	if c.Signals {
		parking.EventTypes = []string{rules.EventSignal}
	}
	// Waits for single children are merged. So are all waits if they exceed a limit, which can only
	// wake the job too early.
	count := 0
	for _, wait := range c.Children {
		count += len(wait.ProcessIDs)
	}
	merged := registry.ChildWait{Any: true}
	for _, wait := range c.Children {
		if len(wait.ProcessIDs) == 1 || count > registry.MaxChildren || len(parking.Children) == registry.MaxChildWaits-1 {
			merged.ProcessIDs = append(merged.ProcessIDs, wait.ProcessIDs...)
		} else {
			parking.Children = append(parking.Children, wait)
		}
	}
	if len(merged.ProcessIDs) > 0 {
		parking.Children = append(parking.Children, merged)
	}
	for i := range parking.Children {
		ids := &parking.Children[i].ProcessIDs
		*ids = slices.Compact(slices.Sorted(slices.Values(*ids)))
	}
	return parking
}

// WokenByOperator is for an attempt that is about to be suspended without having made progress. It
// reports that no request, signal, late call or end of a provisional suspension explains why the job
// was woken. That leaves `holdfast job release`, after which the operator expects a retry.
func (c *Condition) WokenByOperator(job *registry.ProcessRecord, j *journal.Journal, stop Stop) bool {
	previous := journal.PreviousLease(job)
	signaled := c.Signals && j.LastSignalMs() >= previous.ClaimedAtMs
	return previous.EndedAtMs > 0 && previous.Code == "" && !signaled && !stop.Requested() && job.Runs.LateCall == nil
}
