package rules

import "github.com/holdfast-registry/holdfast/registry"

// Codes with which a worker reports a replay that did not follow the job's trace. Spec 9.12 and 9.13.
const (
	// FailureReplayDiverged ends an attempt of a strict job that did not make a recorded call.
	FailureReplayDiverged = "replay_diverged"
	// FailureReplayRestarted ends an attempt whose handler had to restart too often.
	FailureReplayRestarted = "replay_restarted"
	// WarningReplayTimeout means that a lenient replay has stopped waiting for a recorded call.
	WarningReplayTimeout = "replay_timeout"
)

// Strict reports whether a job's replay must make every recorded call before a new one. Spec 9.13.
func Strict(job *registry.ProcessRecord) bool {
	return job.Runs.HandlerVersion > 0 && !job.Runs.Lenient
}

// ReplayFailure reports whether a failure code blames the replay and not the job. Such a failure uses
// no attempt, because other code or a less busy worker may succeed.
func ReplayFailure(code string) bool {
	return code == FailureReplayDiverged || code == FailureReplayRestarted
}
