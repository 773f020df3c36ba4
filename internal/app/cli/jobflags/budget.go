package jobflags

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// none is the value that removes one unit, or all of them.
const none = "none"

// Units is a repeatable flag with a comma-separated list of UNIT=VALUE. It changes a stored list only
// in the units that it names, so that adding a limit never removes another.
type Units[T any] struct {
	// values has nil for a unit that is to be removed.
	values    map[string]*T
	removeAll bool
}

// Bind adds the flag. example is a valid item, for error messages.
func (u *Units[T]) Bind(flags *pflag.FlagSet, name, usage, example string, parse func(unit, value string) (T, error)) {
	u.values = make(map[string]*T)
	flags.Var(&cmdline.Field{Kind: cmdline.KindTexts, Parse: func(text string) error {
		items := rules.Members(strings.Split(text, ","))
		if len(items) == 0 {
			return fmt.Errorf("the value is empty: write, for example, %s", example)
		}
		for _, item := range items {
			if err := u.add(item, example, parse); err != nil {
				return err
			}
		}
		return nil
	}}, name, usage)
}

func (u *Units[T]) add(item, example string, parse func(unit, value string) (T, error)) error {
	if item == none {
		u.removeAll = true
		return nil
	}
	unit, text, found := strings.Cut(item, "=")
	if !found {
		return fmt.Errorf("expected a unit and a value, such as %s", example)
	}
	unit, text = strings.TrimSpace(unit), strings.TrimSpace(text)
	if err := rules.ValidateAmounts("it", []registry.Amount{{Unit: unit}}); err != nil {
		return errors.New(registry.AsError(err).Message)
	}
	if _, repeated := u.values[unit]; repeated {
		return fmt.Errorf("the unit %s is given twice", unit)
	}
	if text == none {
		u.values[unit] = nil
		return nil
	}
	value, err := parse(unit, text)
	u.values[unit] = &value
	return err
}

// Given reports whether the flag was used.
func (u *Units[T]) Given() bool { return u.removeAll || len(u.values) > 0 }

// Removes reports whether the flag has the value none, for one unit or for all.
func (u *Units[T]) Removes() bool {
	for _, value := range u.values {
		if value == nil {
			return true
		}
	}
	return u.removeAll
}

// Changes returns the changes for the cluster to apply, sorted by unit, and whether the other units are
// kept. removal returns the item that stands for the removal of a unit.
func (u *Units[T]) Changes(removal func(unit string) T) (changes []T, keepsOthers bool) {
	for _, unit := range slices.Sorted(maps.Keys(u.values)) {
		if value := u.values[unit]; value != nil {
			changes = append(changes, *value)
		} else if !u.removeAll {
			changes = append(changes, removal(unit))
		}
	}
	return changes, !u.removeAll
}

// Edit returns a copy of a list with the changes, sorted by unit.
func (u *Units[T]) Edit(old []T, unitOf func(T) string) (edited []T) {
	for _, item := range old {
		if _, changed := u.values[unitOf(item)]; !changed && !u.removeAll {
			edited = append(edited, item)
		}
	}
	for _, value := range u.values {
		if value != nil {
			edited = append(edited, *value)
		}
	}
	slices.SortFunc(edited, func(a, b T) int { return strings.Compare(unitOf(a), unitOf(b)) })
	return edited
}

// Amounts is a flag whose items are UNIT=NUMBER.
type Amounts struct{ Units[registry.Amount] }

// Bind adds the flag.
func (a *Amounts) Bind(flags *pflag.FlagSet, name, usage string) {
	a.Units.Bind(flags, name, usage, "tokens=2000000", func(unit, text string) (registry.Amount, error) {
		value, err := strconv.ParseUint(text, 10, 64)
		if err != nil || value > registry.MaxAmount {
			return registry.Amount{}, fmt.Errorf("expected a whole number from 0 to %d, in digits only; for fractions, use a smaller unit such as microdollars", uint64(registry.MaxAmount))
		}
		return registry.Amount{Unit: unit, Value: value}, nil
	})
}

// Edit returns a copy of a list with the changes, sorted by unit.
func (a *Amounts) Edit(old []registry.Amount) []registry.Amount {
	return a.Units.Edit(old, func(amount registry.Amount) string { return amount.Unit })
}

const (
	waitForBudgetFlag    = "wait-for-budget"
	cancelOverBudgetFlag = "cancel-over-budget"
	lockBudgetFlag       = "lock-budget"
)

// Budget has the flags that set the budget of a job.
type Budget struct {
	flags              *pflag.FlagSet
	amounts            Amounts
	wait, cancel, lock bool
}

// Bind adds --budget, with the given usage, and the flags for its options.
func (b *Budget) Bind(flags *pflag.FlagSet, usage string) {
	b.flags = flags
	b.amounts.Bind(flags, "budget", usage)
	flags.BoolVar(&b.wait, waitForBudgetFlag, false, `when the budget is exhausted, wait for "job budget --add" instead of failing the step`)
	flags.BoolVar(&b.cancel, cancelOverBudgetFlag, false, "cancel the job as soon as reported usage overdraws the budget, instead of at the next charge")
	flags.BoolVar(&b.lock, lockBudgetFlag, false, "let only an operator raise the budget")
}

// Edit returns a budget, which may be nil, with the changes that were given. If they remove it, the
// result is an empty budget, because the cluster takes nil for no change. It stays nil if there was
// none, which a cluster of any version accepts.
func (b *Budget) Edit(old *registry.Budget) *registry.Budget {
	var edited registry.Budget
	if old != nil {
		edited = *old
	}
	edited.Amounts = b.amounts.Edit(edited.Amounts)
	if b.flags.Changed(waitForBudgetFlag) || len(edited.Amounts) == 0 {
		edited.Wait = b.wait
	}
	if b.flags.Changed(cancelOverBudgetFlag) || len(edited.Amounts) == 0 {
		edited.Cancel = b.cancel
	}
	if b.flags.Changed(lockBudgetFlag) || len(edited.Amounts) == 0 {
		edited.Locked = b.lock
	}
	if old == nil && IsEmptyBudget(edited) {
		return nil
	}
	return &edited
}

// IsEmptyBudget reports whether a budget has neither amounts nor options.
func IsEmptyBudget(b registry.Budget) bool {
	return len(b.Amounts) == 0 && !b.Wait && !b.Cancel && !b.Locked
}
