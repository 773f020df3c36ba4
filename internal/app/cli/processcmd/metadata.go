package processcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) processWait() *cobra.Command {
	return cmdline.Noun("wait", "Record or clear the signal that a process is waiting for",
		`A process can record that it is waiting for a signal. Its status remains running, and no
event is appended.`,
		"  holdfast process wait set hello --signal approve --ordinal 1\n  holdfast process wait clear hello",
		g.waitSet(), g.waitClear())
}

func (g *group) waitSet() *cobra.Command {
	wait := registry.WaitState{Kind: registry.WaitSignal}
	cmd := &cobra.Command{
		Use:   "set ID --signal NAME --ordinal NUMBER",
		Short: "Record that a process is waiting for a signal",
		Long: `Records that a process is waiting for a signal, replacing any previous wait, and prints its
record. By default the event type and key are derived from the signal and the ordinal.`,
		Example: `  holdfast process wait set hello --signal approve --ordinal 1
  holdfast process wait set hello --signal approve --ordinal 2 --lease-token 5f0c --fencing-token 7`,
		Args: cmdline.One("process id"),
	}
	flags := cmd.Flags()
	flags.StringVar(&wait.Name, "signal", "", "signal `name`")
	flags.Uint64Var(&wait.Ordinal, "ordinal", 0, "`number` of the signal among those with this name, starting at 1")
	flags.StringVar(&wait.EventType, "event-type", "", "`type` of the event that satisfies the wait (default signal.NAME)")
	flags.StringVar(&wait.Key, "key", "", "wait `key` (default process:ID:signal.NAME:NUMBER)")
	flags.Uint64Var(&wait.SinceMs, "since-ms", 0, "start of the wait in Unix `milliseconds` (default now)")
	cmdline.Require(cmd, "signal", "ordinal")
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if !flags.Changed("event-type") {
			wait.EventType = "signal." + wait.Name
		}
		if !flags.Changed("key") {
			wait.Key = fmt.Sprintf("process:%s:signal.%s:%d", args[0], wait.Name, wait.Ordinal)
		}
		if !flags.Changed("since-ms") {
			wait.SinceMs = uint64(time.Now().UnixMilli())
		}
		return g.printer.Record(s.SetProcessWait(ctx, args[0], wait, fence()))
	})
	return cmd
}

func (g *group) waitClear() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "clear ID",
		Short: "Clear the recorded wait of a process",
		Long: `Clears the recorded wait of a process and prints its record. It also succeeds if the process
is not waiting or has finished, and always advances the process's update time.`,
		Example: "  holdfast process wait clear hello\n  holdfast process wait clear hello --lease-token 5f0c --fencing-token 7",
		Args:    cmdline.One("process id"),
	}
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		return g.printer.Record(s.ClearProcessWait(ctx, args[0], fence()))
	})
	return cmd
}

func (g *group) processAbandonRequest() *cobra.Command {
	var request registry.AbandonRequest
	cmd := &cobra.Command{
		Use:   "abandon-request ID --by NAME",
		Short: "Request that a process be abandoned",
		Long: `Records a request to abandon a process and prints its record. The owner that runs or recovers
the process acts on the request; a process that is not being run is abandoned immediately.
Only the first request is stored. To ask a process to stop gracefully, use "process cancel".`,
		Example: "  holdfast process abandon-request hello --by operator --reason 'its host is gone'",
		Args:    cmdline.One("process id"),
	}
	cmd.Flags().StringVar(&request.RequestedBy, "by", "", "`name` of the requester")
	cmdline.BindOptional(cmd.Flags(), &request.Reason, "reason", "`reason` for the request")
	cmd.Flags().Uint64Var(&request.RequestedAtMs, "at-ms", 0, "request time in Unix `milliseconds` (default now)")
	cmdline.Require(cmd, "by")
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if !cmd.Flags().Changed("at-ms") {
			request.RequestedAtMs = uint64(time.Now().UnixMilli())
		}
		return g.printer.Record(s.RequestProcessAbandon(ctx, args[0], request, fence()))
	})
	return cmd
}

func (g *group) processExternalRef() *cobra.Command {
	var ref registry.ProcessExternalRef
	cmd := &cobra.Command{
		Use:   "external-ref ID --backend NAME --ref REF",
		Short: "Attach a reference to an external system",
		Long: `Records the ID under which an external backend knows a process, and prints its record.
Repeating the same reference is a no-op; a different one is rejected.

The metadata can also be read from a file with @file, or from stdin with -.`,
		Example: `  holdfast process external-ref hello --backend restate --ref Workflow/hello
  holdfast process external-ref hello --backend restate --ref Workflow/hello --metadata '{"invocation_id":"i-1"}'`,
		Args: cmdline.One("process id"),
	}
	cmd.Flags().StringVar(&ref.Backend, "backend", "", "backend `name`")
	cmd.Flags().StringVar(&ref.ID, "ref", "", "`id` of the process in that backend")
	cmdline.BindForm(cmd, &ref.Metadata, "metadata", "metadata to store with the reference, as `JSON`")
	cmdline.Require(cmd, "backend", "ref")
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		return g.printer.Record(s.SetExternalRef(ctx, args[0], ref, fence()))
	})
	return cmd
}
