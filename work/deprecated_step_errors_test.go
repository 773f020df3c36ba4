package work

import (
	"encoding/json"
	"errors"
	"testing"
	"time"
)

// Journals name the Go types of errors, so those types can be neither renamed nor moved to another package.
func TestStandIn_ReadsTheErrorsThatReleasesHaveStored(t *testing.T) {
	const stored = `[{"type":"*work.retryError"},{"type":"*work.codedError","text":"declined","fields":"declined"},
		{"type":"*work.StepError","fields":{"Code":"timeout"}},{"type":"*work.Failure","fields":{"JobID":"a"}},
		{"type":"*errors.errorString","text":"no further attempt"}]`
	replayed := &standIn{step: "charge"}
	if err := json.Unmarshal([]byte(stored), &replayed.chain); err != nil {
		t.Fatal(err)
	}

	if got := failureOf(replayed); got.Code != "declined" || !got.Final {
		t.Errorf("got the failure %+v, want a final one with the code declined", got)
	}
	if step, ok := errors.AsType[*StepError](replayed); !ok || step.Code != "timeout" {
		t.Errorf("got the step error %+v", step)
	}
	if job, ok := errors.AsType[*Failure](replayed); !ok || job.JobID != "a" {
		t.Errorf("got the job's failure %+v", job)
	}
	if got, want := linkOf(Retry(time.Second, nil)).Type, replayed.chain[0].Type; got != want {
		t.Errorf("Retry is stored as %s, want %s", got, want)
	}
}
