package queuecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// stepFlags are the flags of "limit set" that concern only steps.
type stepFlags struct {
	flags      *pflag.FlagSet
	unitRates  jobflags.Units[registry.UnitRate]
	pausableBy []string
}

func (f *stepFlags) bind(flags *pflag.FlagSet) {
	f.flags = flags
	f.unitRates.Bind(flags, "unit-rate", "maximum use of a unit by steps, as `UNIT=RATE`; may be repeated; UNIT=none removes one, and none all", "tokens=90000/1m", parseUnitRate)
	cmdline.BindList(flags, &f.pausableBy, "pausable-by", nil, "comma-separated `kinds`, or prefixes that end in *, whose restricted tokens may pause the key; or none")
}

func parseUnitRate(unit, text string) (registry.UnitRate, error) {
	amount, perMs, err := parseRate(text)
	if err != nil {
		return registry.UnitRate{}, errors.New("expected a positive amount per duration, such as tokens=90000/1m, or none")
	}
	return registry.UnitRate{Unit: unit, Amount: amount, PerMs: perMs}, nil
}

// apply leaves nil what was omitted, so that the cluster keeps that, and the key keeps following its prefix.
func (f *stepFlags) apply(limit *registry.Limit) error {
	if f.unitRates.Given() {
		rates, keepsOthers := f.unitRates.Changes(func(unit string) registry.UnitRate { return registry.UnitRate{Unit: unit} })
		limit.UnitRates, limit.KeepOtherUnits = &registry.UnitRates{Rates: rates}, keepsOthers
	}
	switch {
	case !f.flags.Changed("pausable-by"):
	case slices.Equal(f.pausableBy, []string{noBound}):
		limit.PausableBy = new(registry.KindList)
	case len(f.pausableBy) == 0 || slices.Contains(f.pausableBy, noBound):
		return cmdline.Usagef("--pausable-by", "--pausable-by takes either kinds, such as research,'agent/*', or none")
	default:
		limit.PausableBy = &registry.KindList{Kinds: f.pausableBy}
	}
	return nil
}

func unitRates(limit *registry.Limit) []registry.UnitRate {
	if limit == nil || limit.UnitRates == nil {
		return nil
	}
	return limit.UnitRates.Rates
}

func stepsOf(r registry.LimitRecord) registry.LimitSteps {
	return *cmp.Or(r.Steps, new(registry.LimitSteps))
}

func concernsSteps(r registry.LimitRecord) bool { return r.Steps != nil || len(unitRates(r.Limit)) > 0 }

// stepCells returns the columns STEPS, WAITING and UNIT RATES.
func stepCells(r registry.LimitRecord) []string {
	steps := stepsOf(r)
	var rates []string
	for _, rate := range unitRates(r.Limit) {
		used := fmt.Sprint(rules.AmountOf(steps.Used, rate.Unit), " of ")
		if r.Each {
			used = ""
		}
		rates = append(rates, rate.Unit+" "+used+rateText(rate.Amount, rate.PerMs))
	}
	ratesCell := cmp.Or(strings.Join(rates, ", "), "-")
	if r.Each {
		return []string{"-", "-", ratesCell}
	}
	return []string{ui.Number(steps.Running), ui.Number(steps.Waiting), ratesCell}
}

// pausableNote returns the end of the column NOTE.
func pausableNote(limit *registry.Limit) string {
	if limit.PausableBy == nil || len(limit.PausableBy.Kinds) == 0 {
		return ""
	}
	return "; pausable by " + strings.Join(limit.PausableBy.Kinds, ", ")
}
