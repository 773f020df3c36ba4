package jobs

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The values of [registry.OpenWait.Type].
const (
	AwaitsSignal         = "signal"
	AwaitsAnswer         = "answer"
	AwaitsEvent          = "event"
	AwaitsProcess        = "process"
	AwaitsChildren       = "children"
	AwaitsTime           = "time"
	AwaitsRetry          = "retry"
	AwaitsLimit          = rules.AwaitsLimit
	AwaitsBudget         = rules.AwaitsBudget
	AwaitsSerialKey      = "serial_key"
	AwaitsCrashIsolation = "crash_isolation"
)

// ViewOf derives the view of a job, without its progress. lease is nil if the job has none, and
// nowMs is the clock of the state that both were read from. Spec 3.22.
func ViewOf(job *registry.ProcessRecord, lease *registry.ProcessLease, nowMs uint64) registry.ProcessView {
	if job.Status.State.Terminal() {
		return registry.ProcessView{Phase: registry.PhaseFinished, Attempts: attempts(job, false), Lock: job.Lock}
	}
	var view registry.ProcessView
	if lease != nil && lease.ExpiresAtMs > nowMs {
		// A claim by ID takes a job whatever it was waiting for.
		view.Phase, view.Holder = registry.PhaseRunning, lease.Owner.OwnerID
	} else {
		view.Phase, view.Waits = phaseWithoutLease(job), openWaits(job)
	}
	if job.Lock { // the leases that a lock has lost are no failed attempts
		return registry.ProcessView{Phase: registry.PhaseRunning, Holder: view.Holder, Lock: true}
	}
	view.Attempts = attempts(job, view.Holder != "")
	view.Failing, _ = rules.Failing(job)
	for _, wait := range job.StepWaits {
		if !slices.Contains(view.Waits, wait) {
			view.Waits = append(view.Waits, wait)
		}
	}
	if job.Wait != nil {
		view.Waits = append(view.Waits, registry.OpenWait{Type: AwaitsSignal, Name: job.Wait.Name})
	}
	return view
}

// ServedView returns the view that came with a record. The response to a write has none. It then
// returns what the record alone tells, with no phase for a job that is either queued or running.
func ServedView(job *registry.ProcessRecord) registry.ProcessView {
	if job.View != nil {
		return *job.View
	}
	view := ViewOf(job, nil, 0)
	if view.Phase != registry.PhaseFinished && view.Phase != registry.PhaseRunning && !heldUp(job) {
		view.Phase = 0
	}
	return view
}

func attempts(job *registry.ProcessRecord, leased bool) uint64 {
	// Some failures use no attempt, and show only in the past leases.
	var failed uint64
	lastFailed := false
	for _, lease := range job.Runs.PastLeases {
		lastFailed = lease.Code != ""
		if lastFailed {
			failed++
		}
	}
	count := max(failed, job.Runs.Failures)
	if !lastFailed || leased || job.Status.State == registry.StateCompleted {
		count++
	}
	return min(count, job.Runs.Attempts)
}

func phaseWithoutLease(job *registry.ProcessRecord) registry.Phase {
	_, retries := pendingRetry(&job.Runs)
	switch {
	case job.Disposition == registry.ExternallyOwned, job.Disposition == registry.OwnerBound && job.FirstStarted != nil:
		return registry.PhaseRunning // it is never dispatched again
	case retries:
		return registry.PhaseBackingOff
	case heldUp(job), job.AbandonRequest != nil:
		return registry.PhaseWaiting
	}
	return registry.PhaseQueued
}

// heldUp reports whether a job is delayed, suspended, throttled or behind others with its serial key.
func heldUp(job *registry.ProcessRecord) bool {
	return job.Runs.NotBeforeMs > 0 || job.Runs.Parked != nil || len(job.HeldBackBy) > 0 || job.SerialWait != nil
}

// pendingRetry reports whether the job's delay is a backoff. step is empty if the whole attempt failed.
func pendingRetry(runs *registry.ProcessRuns) (step string, ok bool) {
	switch {
	case runs.NotBeforeMs == 0:
		return "", false
	case runs.Parked == nil:
		return "", len(runs.PastLeases) > 0 && runs.PastLeases[len(runs.PastLeases)-1].Code != ""
	case len(runs.FailingSteps) > 0:
		return runs.FailingSteps[len(runs.FailingSteps)-1].Step, true
	}
	return "", false
}

func openWaits(job *registry.ProcessRecord) (waits []registry.OpenWait) {
	if job.SerialWait != nil {
		waits = append(waits, registry.OpenWait{Type: AwaitsSerialKey, Name: job.SerialWait.Ahead})
	}
	if job.Suspect {
		waits = append(waits, registry.OpenWait{Type: AwaitsCrashIsolation})
	}
	waits = appendNamed(waits, AwaitsLimit, job.HeldBackBy...)
	if job.Runs.Parked != nil {
		waits = append(waits, suspensionWaits(job.Runs.Parked)...)
	}
	if step, ok := pendingRetry(&job.Runs); ok {
		waits = append(waits, registry.OpenWait{Type: AwaitsRetry, Name: step, UntilMs: job.Runs.NotBeforeMs})
	} else if job.Runs.NotBeforeMs > 0 {
		waits = append(waits, registry.OpenWait{Type: AwaitsTime, UntilMs: job.Runs.NotBeforeMs})
	}
	return waits
}

func suspensionWaits(parked *registry.Parking) (waits []registry.OpenWait) {
	waits = appendNamed(waits, AwaitsSignal, parked.Signals...)
	waits = appendNamed(waits, AwaitsAnswer, parked.Questions...)
	for _, eventType := range parked.EventTypes {
		if eventType != rules.EventSignal {
			waits = appendNamed(waits, AwaitsEvent, eventType)
		} else if len(parked.Signals)+len(parked.Questions) == 0 { // stored without names, as before format 4
			waits = appendNamed(waits, AwaitsSignal, "")
		}
	}
	if parked.ProcessID != "" {
		waits = appendNamed(waits, AwaitsProcess, parked.ProcessID)
	}
	if len(parked.Children) > 0 {
		waits = append(waits, childrenWait(parked.Children))
	}
	return waits
}

func childrenWait(conditions []registry.ChildWait) registry.OpenWait {
	wait := registry.OpenWait{Type: AwaitsChildren}
	for _, condition := range conditions {
		wait.Count += uint64(len(condition.ProcessIDs))
	}
	if ids := conditions[0].ProcessIDs; wait.Count == 1 && len(ids) == 1 {
		wait.Name = ids[0]
	}
	return wait
}

func appendNamed(waits []registry.OpenWait, waitType string, names ...string) []registry.OpenWait {
	for _, name := range names {
		waits = append(waits, registry.OpenWait{Type: waitType, Name: name})
	}
	return waits
}
