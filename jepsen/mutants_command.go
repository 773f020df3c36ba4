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

// errMissed ends the program as a broken promise does.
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
		Short: "Switch off one protection after the other, and see whether that is noticed",
		Long: `Builds nodes or workers with one protection edited away, and makes runs until a promise
is broken. The exit code is 1 when a mutant was not caught, and 2 when that could not
be found out. With --control the protections stay on, and nothing must be found.
With --fast no runs are made: tests run against each mutant, and those that fail
are named. The mutants of the journal's rules are only tested that way: see --rules.

Mutants:
` + help.String(),
		Example: "  go run ./jepsen mutants --only fence_append,clock_back\n  go run ./jepsen mutants --quick\n  go run ./jepsen mutants --fast --only life_check",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&only, "only", "", "`names` of the mutants, with commas between them (default all)")
	flags.BoolVar(&quick, "quick", false, "only the three that are caught soonest")
	flags.DurationVar(&options.Time, "time", 30*time.Second, "for how long clients work at most for each mutant")
	flags.Uint64Var(&options.Seed, "seed", 1, "`number` of the first run's seed")
	flags.BoolVar(&options.Control, "control", false, "leave the protections on: nothing must be found")
	flags.BoolVar(&fast, "fast", false, "run the tests of the edited package, and of those close to it, instead of nodes")
	flags.BoolVar(&rules, "rules", false, "test the mutants of the journal's rules instead, each with the test that has to catch it")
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
			return fmt.Errorf("mutant %s has no run: add --rules", chosen[i].Name)
		}
		if options.Dir, err = os.MkdirTemp("", "holdfast-mutants-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(options.Dir)) }()
		if fast || rules {
			return test(cmd, chosen, options.Dir)
		}
		return hunt(cmd, chosen, options)
	}
	return cmd
}

// hunt hunts one mutant after the other.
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

// test runs the fast tests against one mutant after the other.
func test(cmd *cobra.Command, chosen []mutants.Mutant, dir string) (err error) {
	for _, m := range chosen {
		began := time.Now()
		red, failure := m.Test(cmd.Context(), dir)
		took := time.Since(began).Round(time.Second)
		switch {
		case failure != nil:
			err = errors.Join(err, failure)
		case len(red) == 0:
			fmt.Fprintf(cmd.OutOrStdout(), "NOT CAUGHT  %-18s %v\n", m.Name, took)
			err = errors.Join(err, errMissed)
		default:
			fmt.Fprintf(cmd.OutOrStdout(), "caught      %-18s %v, by %s\n", m.Name, took, strings.Join(red, ", "))
		}
	}
	return err
}
