package work

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestJob_DescribesItself: its fields say what was submitted, when, and why it failed
// last. Lists filter by that code, and all times are on the cluster's clock.
func TestJob_DescribesItself(t *testing.T) {
	b := newWorkbench(t)
	submitted := time.UnixMilli(b.wall.read().Milliseconds()).UTC()
	job, err := Submit(t.Context(), b, "charge", map[string]int{"euros": 5}, ID("p"), Label("customer", "ann"), Backoff(time.Hour, 0))
	want := Job{
		ID: "p", Kind: "charge", State: registry.StateRunning, Input: registry.JSON(`{"euros":5}`),
		Labels: map[string]string{"customer": "ann"}, SubmittedAt: submitted,
	}
	if err != nil || !reflect.DeepEqual(job, want) {
		t.Errorf("submitted as %+v, %v, want %+v", job, err, want)
	}
	b.pass(time.Minute)
	attempts := 0
	b.start(b.worker(map[string]handler{"charge": func(context.Context, *Run) (any, error) {
		attempts++
		if attempts == 1 {
			return nil, Code("bank_closed", errors.New("it is Sunday"))
		}
		return nil, Fail("no_money", nil)
	}}))
	b.await(1)
	same := func(code string, status registry.StatusFilter, ended time.Time) {
		t.Helper()
		job, err := Status(t.Context(), b, "p")
		want.State, want.Runs, want.Code, want.StartedAt, want.EndedAt = job.State, job.Runs, code, submitted.Add(time.Minute), ended
		want.View = job.View
		if err != nil || !reflect.DeepEqual(job, want) {
			t.Errorf("%+v, %v, want %+v", job, err, want)
		}
		found := 0
		for _, other := range []string{"bank_closed", "no_money"} {
			for listed, err := range List(t.Context(), b, registry.ProcessListFilter{Status: status, Code: other}) {
				found++
				if err != nil || other != code || !reflect.DeepEqual(listed, want) {
					t.Errorf("code %s lists %+v, %v", other, listed, err)
				}
			}
		}
		if found != 1 {
			t.Errorf("%d jobs are listed by their code, want 1", found)
		}
	}
	same("bank_closed", registry.StatusRunning, time.Time{})
	b.pass(time.Hour)
	b.await(2)
	same("no_money", registry.StatusFailed, submitted.Add(time.Hour+time.Minute))
}
