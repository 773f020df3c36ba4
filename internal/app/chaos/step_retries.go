package chaos

import (
	"encoding/json"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// adoptStepAttempts makes a job that failed because a step ran out of attempts look like a job that
// ran out of its own. Retries of work.Do do not count in the job's record, but the same rule applies
// to both: faults can explain a few failed attempts, and no more. failures holds the job's recorded step
// failures by path.
func (j *job) adoptStepAttempts(failures map[journal.Path]*journal.Entry) {
	var raw struct{ Causes []journal.Path }
	if output := j.Status.AwaitOutput; output == nil || json.Unmarshal(output.Raw, &raw) != nil {
		return
	}
	var attempts uint64
	seen := make(map[journal.Path]bool)
	for causes := raw.Causes; len(causes) > 0; causes = causes[1:] {
		failure := failures[causes[0]]
		if failure == nil || !failure.Exhausted {
			return
		}
		if !seen[failure.Path] {
			seen[failure.Path], attempts = true, max(attempts, failure.Attempts)
			causes = append(causes, failure.Causes...)
		}
	}
	if attempts > 0 {
		j.Runs.Failures, j.Policy.MaxFailures = max(j.Runs.Failures, attempts), attempts
	}
}
