package chaos

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxReplayMessageBytes leaves room for the paths of the call that was found and the missing one.
const maxReplayMessageBytes = 400

// checkReplays finds the jobs whose replay did not make the calls of the first run. The code is the
// same throughout a run, so the handler's path depends on timing or on something else outside its steps.
func (j *roundChecker) checkReplays() {
	for _, job := range j.jobs {
		if message, diverged := divergence(&job.ProcessRecord); diverged {
			j.addForJob(LevelFault, checkDiverged, job, "diverged in a replay: %s", rules.CutText(message, maxReplayMessageBytes))
		}
		if job.replayTimeout != nil {
			j.addForJob(LevelFault, checkReplayTimeout, job, "may have taken another path in a replay: %s", rules.CutText(job.replayTimeout.Message, maxReplayMessageBytes))
		}
	}
}

// divergence also finds one from which the job has recovered, as long as its record lists that attempt.
func divergence(job *registry.ProcessRecord) (message string, diverged bool) {
	if last := job.Runs.LastFailure; last != nil && last.Code == rules.FailureReplayDiverged {
		return last.Message, true
	}
	for _, lease := range job.Runs.PastLeases {
		if lease.Code == rules.FailureReplayDiverged {
			return lease.Message, true
		}
	}
	return "", false
}
