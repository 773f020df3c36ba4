package cli

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestJobBudget_ShowsControlsAndRaises(t *testing.T) {
	d := newDesk(t)
	_, err := work.Submit(t.Context(), d, "agent", nil, work.ID("j"), func(r *registry.ProcessRegistration) {
		r.Budget = &registry.Budget{Amounts: []registry.Amount{{Unit: "tokens", Value: 10}}, Cancel: true, Locked: true}
	})
	if err != nil {
		t.Fatal(err)
	}
	d.settle(d.claim("j", "w"), resultUsing("draft", 0, 12))
	d.shows(t, "job get j", `warning reported usage has overdrawn the tokens budget`)
	const raised = `budget raised tokens=5 by \S+ \(not verified\) at 1970`
	d.shows(t, "job budget j --add tokens=5", `j tokens 15 12 0 3 fail; cancels when overdrawn; locked .*`+raised)
	d.shows(t, "job get j", `tokens 12 of 15; cancels when overdrawn; locked `+raised)
}

func TestLimitSet_CountsFailingSteps(t *testing.T) {
	d := newDesk(t)
	d.must("limit", "set", "api/", "--each", "--unit-rate", "tokens=100/1h")
	d.must("limit", "set", "api/own", "--concurrency", "0", "--unit-rate", "tokens=100/1h")
	d.must("job", "submit", "agent", "--id", "j")
	lease := d.claim("j", "w")
	d.acquire(lease, "running", 1, 90, "api/a")
	d.acquire(lease, "large", 2, 60, "api/a", "api/b")
	d.acquire(lease, "small", 3, 50, "api/a")
	d.acquire(lease, "exempt", 4, 60, "api/own")
	for _, step := range [][2]string{
		{"limit set api/ --each --unit-rate tokens=49/1h --dry-run", `^2 waiting steps would fail`},
		{"limit set api/b --unit-rate tokens=1/1h --dry-run --output json", `^\{"failing_steps":1\}$`},
		{"limit set api/a --unit-rate calls=1/1h --dry-run", `^0 waiting steps`},
		{"limit set api/a --concurrency 1 --dry-run", `^0 waiting steps`},
		{"limit set api/ --each --unit-rate tokens=50/1h", `1 waiting step would fail .* nothing was changed.* --force`},
		{"limit list api/a", `tokens 90 of 100/1h`},
		{"limit set api/ --each --unit-rate tokens=50/1h --force", `50/1h`},
	} {
		d.shows(t, step[0], step[1])
	}
	large, small := d.acquire(lease, "large", 2, 60, "api/a", "api/b"), d.acquire(lease, "small", 3, 50, "api/a")
	if large.Code != registry.FailureEstimateTooLarge || small.Code != "" {
		t.Errorf("the large step has %+v, and the small one %+v", large, small)
	}
}
