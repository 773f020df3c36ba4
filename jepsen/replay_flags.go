package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/jepsen/run"
)

// replayFlags select the faults of an earlier run to replay.
type replayFlags struct {
	file string
	only int
}

func (f *replayFlags) bind(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.file, "faults", "", "replay the faults in this `file`, the "+run.FaultsFile+" of an earlier run; flags override that run's options")
	cmd.Flags().IntVar(&f.only, "only", 0, "with --faults, replay only the fault with this `number`")
	cmd.MarkFlagsMutuallyExclusive("faults", "nemesis")
}

// apply loads the earlier run's faults into o, and those of its options that no flag overrides.
func (f *replayFlags) apply(cmd *cobra.Command, o *run.Options) error {
	given := cmd.Flags().Changed
	if !given("faults") {
		if given("only") {
			return errors.New("--only requires --faults")
		}
		return nil
	}
	earlier, err := run.ReadFaults(f.file)
	if err != nil {
		return err
	}
	o.Nemeses, o.Repeat = earlier.Nemeses, earlier.Repeat
	for flag, value := range map[string]any{
		"nodes": earlier.Nodes, "clients": earlier.Clients, "time": earlier.Time, "workload": earlier.Workload,
		"seed": earlier.Seed, "net": earlier.Net, "tls": earlier.TLS, "round-trip": earlier.RoundTrip, "far-node": earlier.FarNode,
		"vm": earlier.VM,
	} {
		if !given(flag) {
			err = errors.Join(err, cmd.Flags().Set(flag, fmt.Sprint(value)))
		}
	}
	if err != nil || !given("only") {
		return err
	}
	var numbers []int
	for _, round := range o.Repeat {
		numbers = append(numbers, round.Number)
	}
	i := slices.Index(numbers, f.only)
	if i < 0 {
		return fmt.Errorf("%s has no fault %d: choose one of %v", f.file, f.only, numbers)
	}
	o.Repeat = o.Repeat[i : i+1]
	return nil
}
