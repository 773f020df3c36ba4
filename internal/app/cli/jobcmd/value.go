package jobcmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) jobValue() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "value ID input|result|ENTRY",
		Short: "Print the input, the result or a step's result of a job",
		Long: `Prints one value of a job as JSON, whatever its size. A value of more than 1 MiB is read from the
value store, and its hash is verified before anything is printed.

ENTRY is the number of a journal entry: "job history" shows it for large values, and "event list"
for all. The command does not wait for a result, and has no time limit unless --timeout is given
on the command line.`,
		Example: "  holdfast job value report-3 input\n  holdfast job value report-3 result > report.json\n  holdfast job value report-3 7",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return cmdline.Usagef("entry", "%s needs the job id and which value to print: %s", cmd.CommandPath(), cmd.UseLine())
			}
			if entry := args[1]; entry != registry.EntryInput && entry != registry.EntryResult && sequenceOf(entry) == 0 {
				return cmdline.Usagef("entry", "%q is not input, result or the number of a journal entry", entry)
			}
			return nil
		},
	}
	cmd.RunE = g.conn.Waits(func(ctx context.Context, s remote.Server, _ remote.Streams, args []string) error {
		at := registry.ValueLocation{ProcessID: args[0], Entry: args[1]}
		value, large, err := findValue(ctx, s, at)
		if err == nil && large != nil {
			value, err = remote.ReadLarge(ctx, s, at, large)
		}
		if err != nil {
			return err
		}
		_, err = g.term.Stdout.Write(append(slices.Clip(value), '\n'))
		return err
	})
	return cmd
}

// sequenceOf returns the event that an entry names, or 0.
func sequenceOf(entry string) uint64 {
	sequence, err := strconv.ParseUint(entry, 10, 64)
	if err != nil {
		return 0
	}
	return sequence
}

// findValue returns what the state has at a location. If large is set, value is only its placeholder.
func findValue(ctx context.Context, s remote.Server, at registry.ValueLocation) (value registry.JSON, large *registry.LargeValue, err error) {
	if sequence := sequenceOf(at.Entry); sequence > 0 {
		page, err := s.EventsAfter(ctx, at.ProcessID, sequence-1, registry.PageRequest{Size: 1})
		if err != nil {
			return nil, nil, err
		}
		if len(page.Items) == 0 {
			return nil, nil, fmt.Errorf("job `%s` has no entry %d", at.ProcessID, sequence)
		}
		event := &page.Items[0]
		if entry := journal.Parse(event); entry != nil {
			value = entry.Describe().Value
		} else if end := event.Semantics.Terminal; end != nil {
			value = end.AwaitOutput.Value
		} else {
			value = event.Payload
		}
		if len(value) == 0 {
			return nil, nil, fmt.Errorf("entry %d of job `%s` has no value", sequence, at.ProcessID)
		}
		return value, event.Large, nil
	}
	record, err := s.GetProcess(ctx, at.ProcessID)
	switch {
	case err != nil:
		return nil, nil, err
	case at.Entry == registry.EntryInput:
		return journal.Input(record.Input), record.LargeInput, nil
	case record.Status.State != registry.StateCompleted:
		return nil, nil, fmt.Errorf("job `%s` has no result: its status is %s", at.ProcessID, jobtext.RecordStatus(&record))
	}
	return record.Status.AwaitOutput.Value, record.LargeResult, nil
}
