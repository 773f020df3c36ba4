package registry

import "context"

// ProcessView says what a process is doing at the time of a read. The registry derives it, so that
// all clients show the same. See [WithView] and spec 3.22.
type ProcessView struct {
	Phase Phase `form:"phase"`
	// Holder is the owner ID of the live lease, if there is one. The session role does not get it.
	Holder string `form:"holder,omitempty"`
	// Waits lists what the process is waiting for, other than a worker.
	Waits []OpenWait `form:"waits,omitempty"`
	// Progress is the latest progress that a job has reported. Lists omit it.
	Progress JSON `form:"progress,omitempty"`
	// RanOnce means that an at-most-once step has started in the process or in a descendant, in any generation.
	RanOnce bool `form:"ran_once,omitempty"`
	// Attempts counts the failed attempts and the one after them, but no wake-ups.
	Attempts uint64 `form:"attempts,omitempty"`
	// Failing names the newest failure that an unfinished process has not recovered from: "attempt"
	// for [ProcessRuns.LastFailure], or "step" for the last of [ProcessRuns.FailingSteps].
	Failing string `form:"failing,omitempty"`
	// Blocked means that the process waits for a serial key whose holder is failing.
	Blocked bool `form:"blocked,omitempty"`
	// Blocking means that the process is such a holder.
	Blocking bool `form:"blocking,omitempty"`
	// Lock is [ProcessRecord.Lock]. Until a lock has finished, Holder alone tells its state.
	Lock bool `form:"lock,omitempty"`
}

// Phase tells apart the processes that have [StateRunning].
type Phase uint8

// Values of [Phase].
const (
	// PhaseQueued means that the process needs only a worker. [WorkCount] counts it as ready.
	PhaseQueued Phase = 1
	// PhaseRunning means that the process has a live lease, or runs without one: it is
	// [ExternallyOwned], or [OwnerBound] and has started.
	PhaseRunning Phase = 2
	// PhaseWaiting means that the process is suspended, delayed, throttled, behind others with its
	// serial key, or about to be abandoned.
	PhaseWaiting Phase = 3
	// PhaseBackingOff means that the process waits to retry a failed attempt or step.
	PhaseBackingOff Phase = 4
	// PhaseFinished means that the process has a terminal state.
	PhaseFinished Phase = 5
)

// OpenWait is one thing that a process is waiting for.
type OpenWait struct {
	// Type determines which other fields are set. Later versions may add types.
	//
	//   - signal: Name. If it is empty, the worker has not said which signal or answer it awaits.
	//   - answer: Name, of the question
	//   - event: Name, of the event type
	//   - process: Name, the ID of the process that has to finish
	//   - children: Count, which may include finished ones, and Name, the ID, if Count is 1
	//   - time: UntilMs
	//   - retry: UntilMs, and Name, of the step, unless the whole attempt has failed
	//   - limit: Name, the limit key
	//   - budget: Name, the ID of the job that was given the budget
	//   - serial_key: Name, the ID of the process ahead
	//   - crash_isolation: none; see [ProcessRecord.Suspect]
	Type  string `form:"type"`
	Name  string `form:"name,omitempty"`
	Count uint64 `form:"count,omitempty"`
	// UntilMs is on the cluster clock.
	UntilMs uint64 `form:"until_ms,omitempty"`
}

// WithView returns a context in which GetProcess, the process listings and SearchProcesses fill in
// [ProcessRecord.View].
func WithView(ctx context.Context) context.Context {
	options := OptionsFrom(ctx)
	options.View = true
	return WithOptions(ctx, options)
}
