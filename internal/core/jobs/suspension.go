package jobs

import (
	"math"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file turns the pending waits of a job into its suspension. Spec 9.4.

// Condition is what pending waits need. Any one of its parts may be enough.
type Condition struct {
	UntilMs uint64
	// Signals and Questions are names, and any signal or answer meets them. The job's view cannot take them
	// from the journal, where a wait that has lost its select looks like a pending one.
	Signals, Questions []string
	Children           []registry.ChildWait
	// JobID names another job to finish, which need not be a child. A suspension has room for one.
	JobID string
	// Permits is met when a step's request for a permit stops waiting.
	Permits bool
}

// Listens reports whether a signal or an answer may meet the condition.
func (c *Condition) Listens() bool { return len(c.Signals)+len(c.Questions) > 0 }

// ChildCondition is met when a child has finished.
func ChildCondition(id string) Condition {
	return Condition{Children: []registry.ChildWait{{ProcessIDs: []string{id}}}}
}

// Add widens the condition, so that it is also met when other is.
func (c *Condition) Add(other Condition) {
	if other.UntilMs > 0 && (c.UntilMs == 0 || other.UntilMs < c.UntilMs) {
		c.UntilMs = other.UntilMs
	}
	c.Signals = append(c.Signals, other.Signals...)
	c.Questions = append(c.Questions, other.Questions...)
	c.Children = append(c.Children, other.Children...)
	c.JobID = max(c.JobID, other.JobID)
	c.Permits = c.Permits || other.Permits
}

// Parking returns the request that suspends a job until the condition is met. read is the last event
// that the attempt has seen.
func (c *Condition) Parking(read uint64, provisional bool) registry.Parking {
	parking := registry.Parking{
		AfterSequence: read, Until: registry.Moment{AtMs: min(c.UntilMs, math.MaxInt64)}, ProcessID: c.JobID,
		Signals: storable(c.Signals), Questions: storable(c.Questions), Provisional: provisional, Permits: c.Permits,
	}
	if c.Listens() {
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
	signaled := c.Listens() && j.LastSignalMs() >= previous.ClaimedAtMs
	return previous.EndedAtMs > 0 && previous.Code == "" && !signaled && !stop.Requested() && job.Runs.LateCall == nil
}

// storable cuts names to the limits, because they are only for display and must never make a suspension fail.
func storable(names []string) (cut []string) {
	for _, name := range names {
		cut = append(cut, rules.CutText(strings.ToValidUTF8(name, "\uFFFD"), registry.MaxParkedNameBytes))
	}
	slices.Sort(cut)
	cut = slices.Compact(cut)
	return cut[:min(len(cut), registry.MaxParkedNames)]
}
