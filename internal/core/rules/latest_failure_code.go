package rules

import "github.com/holdfast-registry/holdfast/registry"

// LatestFailureCode is the code of the last failed attempt of a running process, or of its newest
// failing step if that failed later. Spec 3.20.
func LatestFailureCode(runs *registry.ProcessRuns) string {
	last := runs.LastFailure
	if n := len(runs.FailingSteps); n > 0 && (last == nil || runs.FailingSteps[n-1].AtMs > last.AtMs) {
		return runs.FailingSteps[n-1].Code
	}
	if last != nil {
		return last.Code
	}
	return ""
}
