// Package processcmd has the command process.
package processcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/retentioncmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term    *ui.Terminal
	conn    *remote.Connector
	printer jobtext.Printer
}

func Process(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn, jobtext.Printer{Term: term}}
	return cmdline.Noun("process", "Register, inspect, update and prune process records",
		`A process is the registry's record of a durable background activity, such as a job, an agent
run or a tool call. "holdfast job" offers the subset of these commands that jobs need.`,
		`  holdfast process register --id hello --disposition rerunnable --input '{"type":"external"}'
  holdfast process list --status any`,
		append(jobcmd.Shared(g.term, g.conn, cmdline.ProcessSubject), g.processRegister(), g.processStarted(), g.processComplete(), g.processWait(),
			g.processAbandonRequest(), g.processExternalRef(), g.processUpdate(), retentioncmd.Prune(g.term, g.conn))...)
}

func (g *group) processRegister() *cobra.Command {
	var registration registry.ProcessRegistration
	var target registry.SessionScope
	cmd := &cobra.Command{
		Use:   "register --id ID --disposition DISPOSITION --input JSON",
		Short: "Register a process",
		Long: `Registers a process and prints its record. Registration is idempotent: repeating it prints
the existing record, and a different registration under the same ID is rejected.

The input describes the work. Its type is external {metadata}, engine {kind, payload},
tool_call {call} or session_turn {create_request, turn_input, output_contract}; engine and
tool_call require --env-ref. The kind and label shown in lists are derived from the input.

The seven core event types, such as process.completed, are always declared. --event-type
declares another: either a bare name, which accepts any payload, or an object
{"name", "payload_schema": {"schema"}, "semantics"}.

If another process holds the --unique or --debounce key, that one's record is printed.

JSON values can also be read from a file with @file, and one of them from stdin with -.`,
		Example: `  holdfast process register --id hello --disposition rerunnable --input '{"type":"external"}' --event-type progress
  holdfast process register --id job-7 --disposition owner_bound --fencing required \
    --input '{"type":"engine","kind":"render","payload":{"frames":240}}' --env-ref env-1
  holdfast process register --id job-8 --disposition rerunnable --input @input.json --event-type @event-type.json
  holdfast process register --id job-9 --disposition rerunnable --input @input.json --after 1h --policy '{"max_failures":3}'
  holdfast process register --id turn-2 --disposition rerunnable --input @input.json --serial chat/7`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&registration.ID, "id", "", "process `id`")
	cmdline.BindWord(flags, &registration.Disposition, "disposition", "recovery `mode` if the owner is lost: rerunnable, owner_bound or externally_owned")
	cmdline.BindForm(cmd, &registration.Input, "input", "process input, as `JSON`")
	cmdline.BindOptional(flags, &registration.EnvRef, "env-ref", "`reference` to the captured execution environment")
	bindEventTypes(cmd, &registration.EventTypes)
	flags.StringVar(&target.SessionID, "wake-target", "", "`session` that receives the process's wakes")
	flags.StringVar(&target.AgentFrameID, "wake-target-frame", "", "agent `frame` within the --wake-target session")
	cmdline.BindWord(flags, &registration.Fencing, "fencing", "fencing `mode`: optional, or required to reject lifecycle writes without the current fence").OrNone = true
	bindPolicy(cmd, &registration.Policy, &registration.NotBefore, "delay before the process can be dispatched, for example 5m")
	cmdline.BindList(flags, &registration.LimitKeys, "limit-keys", nil, "comma-separated `keys` whose concurrency and rate limits apply")
	setKeys := jobflags.BindKeys(cmd, cmdline.ProcessSubject)
	cmdline.Require(cmd, "id", "disposition", "input")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if target.SessionID != "" {
			registration.WakeTarget = &target
		} else if target.AgentFrameID != "" {
			return cmdline.Usagef("--wake-target-frame", "--wake-target-frame requires --wake-target SESSION")
		}
		return setKeys(&registration)
	}
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		record, err := s.RegisterProcess(ctx, registration)
		return g.printer.Registered(registration.ID, record, sayWhatDiffers(ctx, s, registration, err))
	})
	return cmd
}

// sayWhatDiffers extends an AlreadyExists error with the fields in which the registration differs
// from the stored one.
func sayWhatDiffers(ctx context.Context, s remote.Server, registration registry.ProcessRegistration, err error) error {
	refusal, ok := errors.AsType[*registry.Error](err)
	if !ok || refusal.Code != registry.CodeAlreadyExists {
		return err
	}
	stored, failure := s.GetProcess(ctx, registration.ID)
	if failure != nil {
		return err
	}
	rules.CompleteRegistration(&registration)
	registration.Fencing = cmp.Or(registration.Fencing, registry.FencingOptional)
	var paths []string
	compare(registry.JSON(ui.JSON(stored.ProcessRegistration)), registry.JSON(ui.JSON(registration)), func(path string, _, _ any) { paths = append(paths, path) })
	told := *refusal
	told.Message = fmt.Sprintf("process `%s` is already registered with a different %s", registration.ID, strings.Join(paths, ", "))
	return &told
}

// bindEventTypes binds --event-type. A bare name declares a type that accepts any payload, so that
// simple cases need no JSON.
func bindEventTypes(cmd *cobra.Command, into *[]registry.ProcessEventType) {
	const name = "event-type"
	cmd.Flags().Var(&cmdline.Field{Kind: cmdline.KindTexts, Late: true, Parse: func(text string) (err error) {
		eventType := registry.ProcessEventType{Name: strings.TrimSpace(text), PayloadSchema: registry.JSON("{}")}
		if eventType.Name == "" || strings.ContainsAny(eventType.Name[:1], `{["-@`) {
			err = cmdline.ReadForm(cmd.InOrStdin(), "--"+name, text, &eventType)
		}
		*into = append(*into, eventType)
		return err
	}}, name, "declare an event type, as `JSON` or a bare name; may be repeated")
}

func (g *group) processStarted() *cobra.Command {
	var started registry.ProcessStarted
	cmd := &cobra.Command{
		Use:   "started ID --owner OWNER --incarnation INCARNATION",
		Short: "Record the first start of a process",
		Long: `Records which owner first started a process, and when. Only the first call has an effect.
Every call prints the record, so compare the owner in it with your own.`,
		Example: "  holdfast process started hello --owner me --incarnation i1\n  holdfast process started hello --owner me --incarnation i1 --lease-token 5f0c --fencing-token 7",
		Args:    cmdline.One("process id"),
	}
	cmdline.BindOwner(cmd, &started.Owner, "incarnation `id` of the owner")
	cmd.Flags().Uint64Var(&started.StartedAtMs, "started-at-ms", 0, "start time in Unix `milliseconds` (default now)")
	cmdline.Require(cmd, "incarnation")
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if !cmd.Flags().Changed("started-at-ms") {
			started.StartedAtMs = uint64(time.Now().UnixMilli())
		}
		return g.printer.Record(s.RecordFirstStarted(ctx, args[0], started, fence()))
	})
	return cmd
}

func (g *group) processComplete() *cobra.Command {
	var output registry.ProcessAwaitOutput
	cmd := &cobra.Command{
		Use:   "complete ID --result JSON",
		Short: "Finish a process with an output",
		Long: `Moves a process to a terminal state and prints its record. The output is one of
  {"type":"success","value":ANY}
  {"type":"failure","class":"execution","code":"CODE","message":"TEXT"}
  {"type":"cancelled","message":"TEXT"}
  {"type":"abandoned","evidence":{"writer":"sweep","epoch_ms":N}}
Repeating the command with an equal output is a no-op. It does not release the lease. With
--lease-token and --fencing-token, the write applies only while that lease is current.`,
		Example: `  holdfast process complete hello --result '{"type":"success","value":42}'
  holdfast process complete hello --result @output.json --lease-token 5f0c --fencing-token 7`,
		Args: cmdline.One("process id"),
	}
	cmdline.BindForm(cmd, &output, "result", "process output, as `JSON`")
	cmdline.Require(cmd, "result")
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		return g.printer.Record(s.CompleteProcess(ctx, args[0], output, fence()))
	})
	return cmd
}

// bindPolicy binds --policy and --after, which control when a process is dispatched and retried.
func bindPolicy(cmd *cobra.Command, policy *registry.ProcessPolicy, notBefore *registry.Moment, after string) {
	cmdline.BindForm(cmd, policy, "policy", `priority, retry and timeout policy, as `+"`JSON`"+`: {"priority", "max_failures", "backoff": {"first_ms", "factor_percent", "longest_ms"}, "attempt_ms", "total_ms", "cleanup_ms", "labels"}`).OrNone = true
	cmdline.BindMs(cmd.Flags(), &notBefore.AfterMs, "after", 0, registry.MaxDelayMs*time.Millisecond, after)
}

func (g *group) processUpdate() *cobra.Command {
	var change registry.ProcessUpdate
	var policy jobflags.Policy
	var notBefore registry.Moment
	cmd := &cobra.Command{
		Use:   "update ID",
		Short: "Change the policy, delay, limit keys or event types of a process",
		Long: `Changes the policy, delay or limit keys of an unfinished process, or adds event types, and
prints its record. --after 0s makes it ready immediately, whatever it was waiting for. An
event type that is already declared must have the same definition.

` + jobflags.PolicyHelp,
		Example: `  holdfast process update hello --priority 5 --label team=mail
  holdfast process update hello --policy '{"priority":5,"max_failures":3,"backoff":{"first_ms":1000}}'
  holdfast process update hello --after 0s
  holdfast process update hello --event-type reviewed`,
		Args: cmdline.One("process id"),
	}
	bindPolicy(cmd, &policy.Whole, &notBefore, "delay before the process can be dispatched; 0s makes it ready now")
	policy.BindFields(cmd.Flags())
	bindEventTypes(cmd, &change.EventTypes)
	var keys registry.LimitKeys
	cmdline.BindList(cmd.Flags(), &keys.Keys, "limit-keys", nil, "replace the limit `keys` (comma-separated); an empty value removes them all")
	cmd.MarkFlagsOneRequired(append([]string{"after", "event-type", "limit-keys"}, policy.Names()...)...)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if policy.Given() {
			record, err := s.GetProcess(registry.WithReadLevel(ctx, registry.Linearizable), args[0])
			if err != nil {
				return err
			}
			change.Policy = new(policy.Edit(record.Policy))
		}
		if cmd.Flags().Changed("after") {
			change.NotBefore = &notBefore
		}
		if cmd.Flags().Changed("limit-keys") {
			change.LimitKeys = &keys
		}
		record, err := s.UpdateProcess(ctx, args[0], change)
		if err == nil {
			policy.WarnOfRemoved(g.term)
		}
		return g.printer.Record(record, err)
	})
	return cmd
}
