package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) queueCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queue",
		Short: "Show how much work there is by kind, and pause a kind",
		Long: `Counts the processes that have not ended, by kind. Ready is what lease next would
hand out, running what somebody runs, and waiting the rest: it waits for a time, an
event or the end of another process, or is held back by a limit or a pause. Failing are
those of them with a failed attempt or a step that is being retried: process list --stuck
lists them, and process get has the step and the error.`,
		Example: "  holdfast queue\n  holdfast queue --output json\n  holdfast queue pause email",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			var answer registry.AnswerInfo
			counts, err := s.WorkCounts(registry.WithAnswerInfo(ctx, &answer))
			if err != nil {
				return err
			}
			if counts == nil {
				counts = []registry.WorkCount{}
			}
			return a.emit(counts, func(t *table) {
				defer pauseLines(ctx, t, s, answer.ClockMs)
				if len(counts) == 0 {
					t.line("there is no work")
					return
				}
				t.row("KIND", "READY", "RUNNING", "WAITING", "FAILING", "OLDEST READY", "HELD BACK")
				for _, c := range counts {
					oldest := "-"
					if c.Ready > 0 {
						oldest = since(c.OldestReadyMs, answer.ClockMs)
					}
					t.row(c.Kind, number(c.Ready), number(c.Running), number(c.Waiting), number(c.Failing), oldest, number(c.HeldBack))
				}
			})
		}),
	}
	cmd.AddCommand(a.queuePause(), a.queueResume())
	return cmd
}

// bindPolicy binds the flags that say how a process is handed out.
func (a *app) bindPolicy(flags *pflag.FlagSet, policy *registry.ProcessPolicy, notBefore *registry.Moment, after string) {
	a.bindForm(flags, policy, "policy", `how it is handed out, as `+"`JSON`"+`: {"priority", "max_failures", "backoff": {"first_ms", "factor_percent", "longest_ms"}, "attempt_ms", "total_ms", "labels"}`).orNone = true
	bindMs(flags, &notBefore.AfterMs, "after", 0, registry.MaxDelayMs*time.Millisecond, after)
}

func (a *app) processUpdate() *cobra.Command {
	var change registry.ProcessUpdate
	var policy registry.ProcessPolicy
	var notBefore registry.Moment
	cmd := &cobra.Command{
		Use:   "update ID",
		Short: "Change how a process is handed out, or add event types",
		Long: `Replaces the policy of a running process, or the time that it waits for, adds types
of events, and shows its record. With --after 0s it is ready at once, whatever it waited for.
An event type that it declares already must be the same.`,
		Example: `  holdfast process update hello --policy '{"priority":5,"max_failures":3,"labels":{"team":"mail"}}'
  holdfast process update hello --after 0s
  holdfast process update hello --event-type reviewed`,
		Args: one("process id"),
	}
	a.bindPolicy(cmd.Flags(), &policy, &notBefore, "after how long lease next may hand it out; 0s for at once")
	a.bindEventTypes(cmd.Flags(), &change.EventTypes)
	var keys registry.LimitKeys
	bindList(cmd.Flags(), &keys.Keys, "limit-keys", nil, "replace its limit `keys`, with commas between them; an empty text removes all")
	cmd.MarkFlagsOneRequired("policy", "after", "event-type", "limit-keys")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if cmd.Flags().Changed("policy") {
			change.Policy = &policy
		}
		if cmd.Flags().Changed("after") {
			change.NotBefore = &notBefore
		}
		if cmd.Flags().Changed("limit-keys") {
			change.LimitKeys = &keys
		}
		return a.showRecord(s.UpdateProcess(ctx, args[0], change))
	})
	return cmd
}

type parked struct {
	ProcessID  string           `json:"process_id"`
	LeaseToken string           `json:"lease_token"`
	Parking    registry.Parking `json:"parking"`
}

func (a *app) leasePark() *cobra.Command {
	var token string
	var parking registry.Parking
	cmd := &cobra.Command{
		Use:   "park ID --lease-token TOKEN",
		Short: "Give a lease back until something has happened",
		Long: `Releases the lease with this token. lease next does not hand out the process until
one of the things has come that it waits for; what has come already counts. A token
that is not the current one changes nothing, and is no error.`,
		Example: `  holdfast lease park hello --lease-token 5f0c --event approved --after-sequence 3
  holdfast lease park hello --lease-token 5f0c --process other --after 1h`,
		Args: one("process id"),
	}
	flags := cmd.Flags()
	flags.StringVar(&token, leaseTokenFlag, "", "the lease's `token`, as lease claim showed it")
	flags.StringArrayVar(&parking.EventTypes, "event", nil, "until an event of this `type`; may be given several times")
	flags.Uint64Var(&parking.AfterSequence, "after-sequence", 0, "the last `sequence` that was seen: only events behind it count")
	flags.StringVar(&parking.ProcessID, "process", "", "until the process with this `id` has ended")
	bindMs(flags, &parking.Until.AfterMs, "after", 0, registry.MaxDelayMs*time.Millisecond, "until so much time has passed, for example 1h")
	require(cmd, leaseTokenFlag)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if err := s.Park(ctx, registry.ProcessLeaseCompletion{ProcessID: args[0], LeaseToken: token}, parking); err != nil {
			return err
		}
		return a.emit(parked{args[0], token, parking}, func(t *table) {
			t.line("no lease of " + oneLine(args[0]) + " has this token any more")
		})
	})
	return cmd
}

// runsRows shows how it goes with a process.
func runsRows(t *table, r *registry.ProcessRecord) {
	if text := jsonText(r.Policy); text != "{}" {
		t.row("policy", text)
	}
	t.fact("limit keys", strings.Join(r.LimitKeys, ", "))
	t.fact("held back by", strings.Join(r.HeldBackBy, ", "))
	if r.Runs.Attempts > 0 {
		t.row("attempts", number(r.Runs.Attempts))
	}
	if failure := r.Runs.LastFailure; failure != nil {
		t.row("failures", number(r.Runs.Failures))
		text := atTime(failure.AtMs) + " " + failure.Code
		if failure.Message != "" {
			text += ": " + failure.Message
		}
		t.row("last failure", text)
	}
	for _, step := range r.Runs.FailingSteps {
		t.row("failing step", fmt.Sprintf("%s %s, attempt %d: %s", atTime(step.AtMs), step.Step, step.Attempts, codeAndMessage(step.Code, step.Message)))
	}
	if step, ok := stepInBackoff(&r.Runs); ok {
		t.row("backing off", "until "+atTime(r.Runs.NotBeforeMs)+", to retry "+step)
	} else if r.Runs.NotBeforeMs > 0 {
		t.row("not before", atTime(r.Runs.NotBeforeMs))
	}
	// A job that is parked for nothing but a time has that time in the row above.
	if p := r.Runs.Parked; p != nil && (len(p.EventTypes) > 0 || p.ProcessID != "" || r.Runs.NotBeforeMs == 0) {
		t.row("parked for", jsonText(*p))
	}
	for _, warning := range r.Runs.Warnings {
		t.row("warning", warning)
	}
}
