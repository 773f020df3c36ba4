package rules

import "github.com/holdfast-registry/holdfast/registry"

// Strict reports whether a job's replay must make every recorded call before a new one. Spec 9.13.
func Strict(job *registry.ProcessRecord) bool {
	return job.Runs.HandlerVersion > 0 && !job.Runs.Lenient
}

// ReplayFailure reports whether a failure code blames the replay and not the job. Such a failure uses
// no attempt, because other code or a less busy worker may succeed.
func ReplayFailure(code string) bool {
	return code == FailureReplayDiverged || code == FailureReplayRestarted || code == FailureNotDeterministic
}
