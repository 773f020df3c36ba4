//go:build slow

package chaos

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

func TestStepsThatNoFaultInterruptedAreNamed(t *testing.T) {
	baseline, round := plain(0), plain(1)
	// A retry is not an interruption.
	baseline.tell(baseline.a, probe.StepBegan, 1, "flaky")
	baseline.takeOver()
	baseline.tell(baseline.b, probe.StepBegan, 2, "flaky")
	round.tell(round.a, probe.StepBegan, 1, "reserve")
	round.tell(round.a, probe.StepBegan, 1, "charge")
	round.killAndTakeOver()
	round.tell(round.b, probe.StepBegan, 2, "charge")
	round.tell(round.b, probe.StepBegan, 2, "ship")
	wantLine(t, verdictOf(Options{}, baseline, round), `note handler "invoice" not known: no fault interrupted 3 steps: "flaky", "reserve", "ship";`)
}
