package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestExhausted(t *testing.T) {
	budget := registry.BudgetStatus{ProcessID: "-a;b", Total: []registry.Amount{{Unit: "tokens", Value: 10}}, Spent: []registry.Amount{{Unit: "tokens", Value: 9}}}
	for name, test := range map[string]struct {
		budgets   int
		readsJobs bool
		findings  int
		want      string
	}{
		"none":      {0, true, 0, ""},
		"one":       {1, true, 1, "tokens 9 of 10 cancel its jobs, or raise it: holdfast job budget --add tokens=N -- '-a;b'"},
		"many":      {25, true, maxBudgetFindings + 1, "at least 25"},
		"a monitor": {3, false, 1, "at least 3"},
	} {
		t.Run(name, func(t *testing.T) {
			c := healthyChecker()
			c.Exhausted(slices.Repeat([]registry.BudgetStatus{budget}, test.budgets), test.readsJobs)
			c.Run()
			if got := fmt.Sprint(c.Status.Findings); len(c.Status.Findings) != test.findings || !strings.Contains(got, test.want) {
				t.Errorf("the findings are %s", got)
			}
		})
	}
}

func TestPauses_OnlyThoseOfOperators(t *testing.T) {
	c := healthyChecker()
	waiting := &registry.LimitSteps{Waiting: 7}
	c.Limits = []registry.LimitRecord{
		{Key: "by-a-step", Paused: &registry.Pause{UntilMs: 1}, Steps: waiting}, {Key: "forgotten", Paused: &registry.Pause{}, Steps: waiting},
	}
	c.Run()
	if found := c.Status.Findings; len(found) != 1 || !strings.Contains(found[0].Text, "forgotten") || !strings.Contains(found[0].Text, "waiting steps: 7") {
		t.Errorf("the findings are %+v", found)
	}
}
