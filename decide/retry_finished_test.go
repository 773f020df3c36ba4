package decide

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func (f family) pay(id string, path journal.Path) {
	f.record(id, journal.Entry{Kind: journal.KindResult, Path: path, Value: registry.JSON("1")})
}

func (f family) retry(id string, again bool) (jobs.Retried, error) {
	register := func(ctx context.Context, job registry.ProcessRegistration, _ []string) (registry.ProcessRecord, error) {
		return f.RegisterProcess(ctx, job)
	}
	return jobs.Retry{Registry: f.Registry, Register: register, Again: again}.Do(f.Context(), id)
}

func TestRetry_FinishedWorkNeedsAgain(t *testing.T) {
	const child = `the work of the child "pack"`
	for name, c := range map[string]struct {
		then func(family)
		want string
	}{
		"a failed step": {then: func(f family) {
			f.record("order", journal.Entry{Kind: journal.KindFailure, Path: "pay", Error: &journal.Error{Code: "down"}})
		}},
		"a failed child":    {then: func(f family) { f.fail("child") }},
		"a finished step":   {want: `the finished step "pay"`, then: func(f family) { f.pay("order", "pay") }},
		"a step in a map":   {want: `the finished step "items/0/pay"`, then: func(f family) { f.pay("order", "items/0/pay") }},
		"a running child":   {want: child, then: func(family) {}},
		"a completed child": {want: child, then: func(f family) { f.succeed("child") }},
		"a deleted child": {want: child, then: func(f family) {
			f.succeed("child")
			f.prune("child")
		}},
		"a step of a failed child": {want: child, then: func(f family) {
			f.pay("child", "pay")
			f.fail("child")
		}},
		"a repaired grandchild": {want: child, then: func(f family) {
			f.failThrough("child", "grandchild", registry.ParentLink{})
			f.wantContinue("grandchild", "", "")
		}},
		"a copy of a child": {want: child, then: func(f family) {
			f.fail("child")
			f.must(f.retry("child", true))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFamily(t)
			f.add("order", "order", "", nil)
			if strings.Contains(name, "child") {
				f.spawn("order", "pack", "child", detached)
			}
			c.then(f)
			f.fail("order")
			_, err := f.retry("order", false)
			if c.want == "" {
				f.must(nil, err)
				return
			}
			if err == nil || !strings.Contains(err.Error(), c.want) || registry.AsError(err).Fields.Field != "again" {
				t.Fatalf("the error does not name %s: %v", c.want, err)
			}
			f.must(f.retry("order", true))
		})
	}
}

func TestRetry_FinishedStepOfAnEarlierCopy(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.fail("order")
	f.must(f.retry("order", false))
	f.pay("order-retry-1", "pay")
	f.fail("order-retry-1")
	newest, err := f.retry("order", true)
	f.must(nil, err)
	f.fail(newest.CopyID)
	f.reload()
	for _, id := range []string{"order", "order-retry-1", newest.CopyID} {
		if _, err := f.retry(id, false); err == nil || !strings.Contains(err.Error(), "job continue order-retry-1") {
			t.Errorf("retry of %s: %v", id, err)
		}
	}
}

func TestContinue_AfterACopyHasFinishedAStep(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.fail("order")
	f.must(f.retry("order", false))
	f.pay("order-retry-1", "pay")
	f.fail("order-retry-1")
	f.wantContinue("order", "", "could repeat the finished step \"pay\" of `order-retry-1`")
	f.must(f.PreviewContinue(t.Context(), "order", registry.Continuation{Force: true}))
	f.must(f.PreviewContinue(t.Context(), "order", registry.Continuation{Restart: true}))
	f.wantContinue("order-retry-1", "", "")
}
