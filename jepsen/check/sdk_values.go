package check

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkSDKValues compares the digest of each value that was read with that of its writer. Whether
// the right execution wrote it is for the other checkers.
func checkSDKValues(run *sdkRun) string {
	reads, large := 0, 0
	compare := func(j *sdkJob, what string, written, read history.Report) {
		reads++
		if written.Value.Large() {
			large++
		}
		if read.Value != written.Value {
			run.violate(ValuesAreWhole, j, read.AtNs, "%s wrote %s as %q, and %s read %q", written.Process, what, written.Value, read.Process, read.Value)
		}
	}
	compareReturned := func(j *sdkJob, what, call string, reads []history.Report) {
		for _, read := range reads {
			if written, ok := j.source(history.ReportReturned, call, read.Value.ID()); ok {
				compare(j, what, written, read)
			} else if read.Value.Large() { // as is the digest of a placeholder, which has spaces
				run.violate(ValuesAreWhole, j, read.AtNs, "%s read %s as %q, which was never written", read.Process, what, read.Value)
			}
		}
	}
	for _, j := range run.jobs {
		if failure := j.failedWith(rules.FailureValueLost, rules.FailureOutput); failure != "" {
			run.violate(ValuesAreWhole, j, 0, "an attempt failed with %s", failure)
		}
		if submitted := j.root().reported(history.ReportSubmitted, ""); len(submitted) > 0 {
			for _, began := range j.reported(history.ReportBegan, "") {
				compare(j, "the input", submitted[0], began)
			}
		}
		for _, call := range j.steps() {
			compareReturned(j, "the result of step "+call, call, j.reported(history.ReportReceived, call))
		}
		compareReturned(j, "the result", "", j.results())
	}
	return fmt.Sprintf("%d reads, %d of them large", reads, large)
}

// root returns the job that a client submitted, whose payload its children share.
func (j *sdkJob) root() *sdkJob {
	if j.parent == nil {
		return j
	}
	return j.parent.root()
}
