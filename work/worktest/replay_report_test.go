package worktest

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

func TestReport_RecordedFailureExcusesNoDivergence(t *testing.T) {
	for code, excused := range map[string]bool{"declined": true, rules.FailureReplayDiverged: false, rules.FailureStepChanged: false, rules.FailureInvalidStep: false} {
		report := Report{Returned: errors.New(code), code: code, returnedCode: code}
		if err := report.Err(); (err == nil) != excused {
			t.Errorf("%s: got %v", code, err)
		}
		report = Report{Returned: errors.New(code), canceled: true, returnedCode: code}
		if err := report.Err(); (err == nil) != excused {
			t.Errorf("%s in a cleanup: got %v", code, err)
		}
	}
}
