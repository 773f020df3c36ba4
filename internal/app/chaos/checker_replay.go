package chaos

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxReplayMessageBytes leaves room for the paths of the call that was found and the missing one.
const maxReplayMessageBytes = 400

// rejections are the failure codes with which a worker rejects a job's code.
var rejections = []string{rules.FailureReplayDiverged, rules.FailureNotDeterministic}

// checkReplays finds the jobs whose replay did not make the calls of the first run, or could not. The code is
// the same throughout a run, so the handler's path depends on timing or on something else outside its steps.
func (j *roundChecker) checkReplays() {
	for _, job := range j.jobs {
		if code, message := rejection(&job.ProcessRecord); code != "" {
			j.addForJob(LevelFault, checkDiverged, job, "was rejected with %s: %s", code, rules.CutText(message, maxReplayMessageBytes))
		}
		if job.replayTimeout != nil {
			j.addForJob(LevelFault, checkReplayTimeout, job, "may have taken another path in a replay: %s", rules.CutText(job.replayTimeout.Message, maxReplayMessageBytes))
		}
	}
}

// rejection also finds one from which the job has recovered, as long as its record lists that attempt.
func rejection(job *registry.ProcessRecord) (code, message string) {
	if output := job.Status.AwaitOutput; output != nil && slices.Contains(rejections, output.Code) {
		return output.Code, output.Message // an at-most-once job is not retried
	}
	if last := job.Runs.LastFailure; last != nil && slices.Contains(rejections, last.Code) {
		return last.Code, last.Message
	}
	for _, lease := range job.Runs.PastLeases {
		if slices.Contains(rejections, lease.Code) {
			return lease.Code, lease.Message
		}
	}
	return "", ""
}
