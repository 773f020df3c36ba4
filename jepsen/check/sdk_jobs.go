package check

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkSDKJobs checks that each submission has become one job, which its last attempt completed.
func checkSDKJobs(run *sdkRun) string {
	submitted := 0
	for _, j := range run.jobs {
		run.checkLastAttemptFinishes(j)
		if j.parent != nil {
			continue
		}
		submitted++
		run.checkOneJob(j, SubmittedOnce)
		ends := j.reported(history.ReportResult, "")
		switch {
		case len(ends) > 0 && ends[0].Error != "":
			run.violate(SubmittedOnce, j, ends[0].AtNs, "a call of its client failed: %s", ends[0].Error)
		case len(ends) == 0 && run.stored != nil:
			run.violate(SubmittedOnce, j, 0, "its client never got a result")
		}
	}
	return fmt.Sprintf("%d submissions", submitted)
}

// checkOneJob checks that one job has run a plan, and is the source of its result.
func (run *sdkRun) checkOneJob(j *sdkJob, sentence Sentence) {
	var ids []string
	for _, r := range j.reports {
		ids = append(ids, r.Job)
	}
	for _, stored := range j.stored {
		ids = append(ids, stored.ID)
	}
	slices.Sort(ids)
	ids = slices.DeleteFunc(slices.Compact(ids), func(id string) bool { return id == "" })
	if len(ids) > 1 {
		run.violate(sentence, j, 0, "it has %d jobs: %v", len(ids), ids)
	}
	if len(ids) == 1 && run.stored != nil && len(j.stored) == 0 {
		run.violate(sentence, j, 0, "the cluster has lost its job %s", ids[0])
	}
	for _, result := range j.results() {
		if _, ok := j.source(history.ReportReturned, "", result.Value.ID()); !ok {
			run.violate(sentence, j, result.AtNs, "%s got the result %q, which no attempt returned", result.Process, result.Value)
		}
		if len(j.stored) == 1 && j.stored[0].Record.Status.State != registry.StateCompleted {
			run.violate(sentence, j, result.AtNs, "%s got a result, but the job is %s", result.Process, j.stored[0].Record.Status.State)
		}
	}
}

// checkLastAttemptFinishes checks that no attempt began after the one whose result the job has.
func (run *sdkRun) checkLastAttemptFinishes(j *sdkJob) {
	for _, result := range j.results() {
		returned, ok := j.source(history.ReportReturned, "", result.Value.ID())
		for _, began := range j.reported(history.ReportBegan, "") {
			if ok && began.Job == returned.Job && began.Token > returned.Token {
				run.violate(SupersededIsFenced, j, result.AtNs, "its result is from the attempt with token %d, although one with token %d began", returned.Token, began.Token)
				return
			}
		}
	}
}

// checkSDKMessages checks what handlers receive from outside: signals, answers and the results of
// children. A signal that is stored twice takes the place of the job's next one.
func checkSDKMessages(run *sdkRun) string {
	messages, children := 0, 0
	for _, j := range run.jobs {
		if j.parent != nil {
			children++
			run.checkOneJob(j, ChildrenArrive)
		}
		for i, act := range j.Acts {
			sentence, ok := map[history.SDKActType]Sentence{history.ActSignal: SignalsArrive, history.ActQuestion: AnswersArrive}[act.Type]
			if !ok {
				continue
			}
			messages++
			for _, got := range j.reported(history.ReportReceived, strconv.Itoa(i)) {
				if string(got.Value) != j.Message(i) {
					run.violate(sentence, j, got.AtNs, "%s got %q instead of %q", got.Process, got.Value, j.Message(i))
				}
			}
		}
	}
	return fmt.Sprintf("%d signals and answers, %d children", messages, children)
}
