package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/jepsen/mutants"
)

// errMissed has the same exit code as a violation.
var errMissed = fmt.Errorf("%w: a mutant was not caught", errViolated)

func mutantsCommand() *cobra.Command {
	var only string
	var quick, fast, rules bool
	options := mutants.Options{}
	var help strings.Builder
	for _, m := range append(mutants.All(), mutants.Rules()...) {
		fmt.Fprintf(&help, "  %-18s %s\n", m.Name, m.Breaks)
	}
	cmd := &cobra.Command{
		Use:   "mutants",
		Short: "Test the harness against builds with one safeguard removed",
		Long: `Builds nodes or workers with one safeguard removed, and runs the harness until it
finds a violation. Exits with 1 if a mutant survives, and with 2 if the result is
inconclusive.

With --control, the same runs use unmodified builds and must find nothing. With
--fast, no cluster is started: Go tests run against each mutant, and the failing
ones are listed. Mutants of the journal's rules have only Go tests; see --rules.

Mutants:
` + help.String(),
		Example: "  go run ./jepsen mutants --only fence_append,clock_back\n  go run ./jepsen mutants --quick\n  go run ./jepsen mutants --fast --only life_check",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&only, "only", "", "comma-separated `names` of mutants (default all)")
	flags.BoolVar(&quick, "quick", false, "run only the four mutants that are caught fastest")
	flags.DurationVar(&options.Time, "time", 30*time.Second, "maximum duration of the load for each mutant")
	flags.Uint64Var(&options.Seed, "seed", 1, "seed `number` of the first run")
	flags.BoolVar(&options.Control, "control", false, "run without mutations; any violation is a failure")
	flags.BoolVar(&fast, "fast", false, "run the Go tests in and near the edited package instead of a cluster")
	flags.BoolVar(&rules, "rules", false, "run the mutants that need no cluster, each with the test that must catch it")
	cmd.MarkFlagsMutuallyExclusive("fast", "control", "rules")
	cmd.MarkFlagsMutuallyExclusive("quick", "rules")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		chosen, err := mutants.Choose(only, quick)
		if err != nil {
			return err
		}
		if rules && only == "" {
			chosen = mutants.Rules()
		}
		if i := slices.IndexFunc(chosen, func(m mutants.Mutant) bool { return m.CaughtBy != "" }); i >= 0 && !fast && !rules {
			return fmt.Errorf("mutant %s has no cluster run: add --rules", chosen[i].Name)
		}
		if options.Dir, err = os.MkdirTemp("", "holdfast-mutants-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(options.Dir)) }()
		if fast || rules {
			return test(cmd, chosen, func(m mutants.Mutant) (string, error) {
				red, err := m.Test(cmd.Context(), options.Dir)
				return strings.Join(red, ", "), err
			})
		}
		return hunt(cmd, chosen, options)
	}
	return cmd
}

// hunt runs the harness against each mutant in turn.
func hunt(cmd *cobra.Command, chosen []mutants.Mutant, options mutants.Options) error {
	bad, began := 0, time.Now()
	var failures error
	for _, m := range chosen {
		f, err := m.Hunt(cmd.Context(), options)
		failures = errors.Join(failures, err)
		fmt.Fprintln(cmd.OutOrStdout(), f)
		switch {
		case options.Control && f.Caught != "":
			fmt.Fprintln(cmd.OutOrStdout(), f.Detail)
			bad++
		case f.Missed():
			bad++
		}
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%d mutants in %v\n", len(chosen), time.Since(began).Round(time.Second))
	switch {
	case bad > 0 && options.Control:
		return errors.Join(errViolated, failures)
	case bad > 0:
		return errors.Join(errMissed, failures)
	}
	return failures
}

// test runs Go tests against each mutant in turn. catch returns what has caught one, or "".
func test(cmd *cobra.Command, chosen []mutants.Mutant, catch func(mutants.Mutant) (string, error)) (err error) {
	for _, m := range chosen {
		began := time.Now()
		caughtBy, failure := catch(m)
		took := time.Since(began).Round(time.Second)
		switch {
		case failure != nil:
			err = errors.Join(err, failure)
		case caughtBy == "":
			fmt.Fprintf(cmd.OutOrStdout(), "NOT CAUGHT  %-18s %v\n", m.Name, took)
			err = errors.Join(err, errMissed)
		default:
			fmt.Fprintf(cmd.OutOrStdout(), "caught      %-18s %v, by %s\n", m.Name, took, caughtBy)
		}
	}
	return err
}
