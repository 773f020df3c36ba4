package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) processCommand() *cobra.Command {
	return noun("process", "Register processes, look at them, end them and delete old ones",
		"A process is a durable background activity: an agent run, a job, a tool call.",
		`  holdfast process register --id hello --disposition rerunnable --input '{"type":"external"}'
  holdfast process list --status any`,
		append(a.sharedCommands(processSubject), a.processRegister(), a.processStarted(), a.processComplete(), a.processWait(),
			a.processAbandonRequest(), a.processExternalRef(), a.processUpdate(), a.processPrune())...)
}

func (a *app) processRegister() *cobra.Command {
	var registration registry.ProcessRegistration
	var target registry.SessionScope
	cmd := &cobra.Command{
		Use:   "register --id ID --disposition WORD --input JSON",
		Short: "Register a process",
		Long: `Registers a process, and shows its record. Registering the same again changes
nothing and shows the record that is there; another registration under the same
id is refused.

The input says what the process is to do. Its type is external {metadata},
engine {kind, payload}, tool_call {call} or session_turn {create_request,
turn_input, output_contract}; engine and tool_call need --env-ref. The identity
that lists show is derived from it.

The seven core event types (process.completed and so on) are always declared.
--event-type declares more: a bare name for an event with any payload, or an
object {"name", "payload_schema": {"schema"}, "semantics"}.

JSON values may also be given as @file, and one of them as - for stdin.`,
		Example: `  holdfast process register --id hello --disposition rerunnable --input '{"type":"external"}' --event-type progress
  holdfast process register --id job-7 --disposition owner_bound --fencing required \
    --input '{"type":"engine","kind":"render","payload":{"frames":240}}' --env-ref env-1
  holdfast process register --id job-8 --disposition rerunnable --input @input.json --event-type @event-type.json
  holdfast process register --id job-9 --disposition rerunnable --input @input.json --after 1h --policy '{"max_failures":3}'`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&registration.ID, "id", "", "the process `id`")
	bindWord(flags, &registration.Disposition, "disposition", "what may be done when its owner is gone, a `word`: rerunnable, owner_bound or externally_owned")
	a.bindForm(flags, &registration.Input, "input", "what it is to do, as `JSON`")
	bindOptional(flags, &registration.EnvRef, "env-ref", "the captured execution environment, a `reference`")
	a.bindEventTypes(flags, &registration.EventTypes)
	flags.StringVar(&target.SessionID, "wake-target", "", "the `session` that its wakes go to")
	flags.StringVar(&target.AgentFrameID, "wake-target-frame", "", "the agent `frame` inside that session")
	bindWord(flags, &registration.Fencing, "fencing", "`mode`: optional, or required to refuse lifecycle writes without the current fence").orNone = true
	a.bindPolicy(flags, &registration.Policy, &registration.NotBefore, "after how long lease next may hand it out, for example 5m")
	bindList(flags, &registration.LimitKeys, "limit-keys", nil, "the `keys` under whose limits it is handed out, with commas between them")
	require(cmd, "id", "disposition", "input")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if target.SessionID != "" {
			registration.WakeTarget = &target
		} else if target.AgentFrameID != "" {
			return wrongUsage("--wake-target-frame", "--wake-target-frame needs the session too: --wake-target SESSION")
		}
		return nil
	}
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		record, err := s.RegisterProcess(ctx, registration)
		return a.showRecord(record, sayWhatDiffers(ctx, s, registration, err))
	})
	return cmd
}

// sayWhatDiffers adds to the refusal of a registration in what it differs from the
// one that is stored.
func sayWhatDiffers(ctx context.Context, s server, registration registry.ProcessRegistration, err error) error {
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
	compare(registry.JSON(jsonText(stored.ProcessRegistration)), registry.JSON(jsonText(registration)), func(path string, _, _ any) { paths = append(paths, path) })
	told := *refusal
	told.Message = fmt.Sprintf("process `%s` is registered already, with another %s", registration.ID, strings.Join(paths, ", "))
	return &told
}

// bindEventTypes binds --event-type. A bare name declares an event with any payload, so that
// a first try needs no JSON.
func (a *app) bindEventTypes(flags *pflag.FlagSet, into *[]registry.ProcessEventType) {
	const name = "event-type"
	flags.Var(&field{kind: kindTexts, late: true, set: func(text string) (err error) {
		eventType := registry.ProcessEventType{Name: strings.TrimSpace(text), PayloadSchema: registry.JSON("{}")}
		if eventType.Name == "" || strings.ContainsAny(eventType.Name[:1], `{["-@`) {
			err = a.readForm("--"+name, text, &eventType)
		}
		*into = append(*into, eventType)
		return err
	}}, name, "one more event type, as `JSON` or a bare name; may be repeated")
}

func (a *app) jobGet(n subject) *cobra.Command {
	return &cobra.Command{
		Use:     "get ID",
		Short:   "Show a {job}",
		Long:    "Shows the record of a {job} as it stands: what was registered, its status, and the output once it has ended.",
		Example: "  holdfast {job} get hello\n  holdfast {job} get hello --output json",
		Args:    n.oneID(),
		RunE: a.calls(func(ctx context.Context, s server, args []string) error {
			return a.showRecord(s.GetProcess(ctx, args[0]))
		}),
	}
}

func (a *app) jobList(n subject) *cobra.Command {
	var limit int
	f := filterFlags{filter: registry.ProcessListFilter{Status: registry.StatusRunning}}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List {jobs} by id",
		Long: `Lists {jobs} in the order of their ids, with all their pages. Without --status
only running ones are shown. A long list is read in several steps, so it is not
one moment of the registry; a {job} that matched all the time is in it once.

With --stuck only those are shown that need a look: an attempt failed, a step is being
retried, they may not be tried again, or nothing has happened for an hour although they
wait for no time.`,
		Example: "  holdfast {job} list\n  holdfast {job} list --stuck\n  holdfast {job} list --status any --limit 20\n  holdfast {job} list --status failed --output json\n  holdfast {job} list --kind email --label team=mail\n  holdfast {job} list --owner worker-1\n  holdfast {job} list --status failed --ended-within 1h\n  holdfast {job} list --status failed --code no_such_customer",
		Args:    cobra.NoArgs,
	}
	f.bind(cmd.Flags(), n)
	cmd.Flags().IntVar(&limit, "limit", 0, n.expand("maximum `number` of {jobs} to list; 0 lists all"))
	cmd.Flags().BoolVar(&f.filter.Stuck, "stuck", false, "only those that need a look")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		filter := f.read()
		if limit < 0 {
			return wrongUsage("--limit", "--limit must not be negative")
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			// An empty list is [] and not null.
			records := []registry.ProcessRecord{}
			var answer registry.AnswerInfo
			ctx = registry.WithAnswerInfo(ctx, &answer)
			list := func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
				if limit > 0 {
					page.Size = min(limit-len(records), registry.MaxPageSize)
				}
				return s.ListProcesses(ctx, filter, page)
			}
			for record, err := range registry.Each(ctx, list) {
				if err != nil {
					return err
				}
				records = append(records, record)
				if len(records) == limit {
					break
				}
			}
			return a.showRecords(n, records, answer.ClockMs)
		})(cmd, args)
	}
	return cmd
}

func (a *app) processStarted() *cobra.Command {
	var started registry.ProcessStarted
	cmd := &cobra.Command{
		Use:   "started ID --owner OWNER --incarnation INCARNATION",
		Short: "Record that a process began to run",
		Long: `Stores who first began to run a process, and when. Only the first call stores
anything; every call shows the record, so compare its owner with your own.`,
		Example: "  holdfast process started hello --owner me --incarnation i1\n  holdfast process started hello --owner me --incarnation i1 --lease-token 5f0c --fencing-token 7",
		Args:    one("process id"),
	}
	bindOwner(cmd, &started.Owner, "the owner's incarnation, an `id`")
	cmd.Flags().Uint64Var(&started.StartedAtMs, "started-at-ms", 0, "when it began, in epoch `milliseconds` (default now)")
	require(cmd, "incarnation")
	fence := bindFence(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if !cmd.Flags().Changed("started-at-ms") {
			started.StartedAtMs = uint64(time.Now().UnixMilli())
		}
		return a.showRecord(s.RecordFirstStarted(ctx, args[0], started, fence.fence(cmd)))
	})
	return cmd
}

func (a *app) processComplete() *cobra.Command {
	var output registry.ProcessAwaitOutput
	cmd := &cobra.Command{
		Use:   "complete ID --result JSON",
		Short: "End a process with its output",
		Long: `Ends a process for good, and shows its record. The output is one of
  {"type":"success","value":ANY}
  {"type":"failure","class":"execution","code":"CODE","message":"TEXT"}
  {"type":"cancelled","message":"TEXT"}
  {"type":"abandoned","evidence":{"writer":"sweep","epoch_ms":N}}
Completing again with an equal output changes nothing. The lease is not released
by it. With --lease-token and --fencing-token it happens only while that lease is
the current one.`,
		Example: `  holdfast process complete hello --result '{"type":"success","value":42}'
  holdfast process complete hello --result @output.json --lease-token 5f0c --fencing-token 7`,
		Args: one("process id"),
	}
	a.bindForm(cmd.Flags(), &output, "result", "the output, as `JSON`")
	require(cmd, "result")
	fence := bindFence(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showRecord(s.CompleteProcess(ctx, args[0], output, fence.fence(cmd)))
	})
	return cmd
}

func (a *app) showRecord(r registry.ProcessRecord, err error) error {
	if err != nil {
		return err
	}
	return a.emit(r, func(t *table) {
		t.row("id", r.ID)
		t.row("status", r.Status.State.String())
		t.row("kind", r.Identity.Kind)
		if r.Identity.Label != nil {
			t.row("label", *r.Identity.Label)
		}
		t.row("disposition", r.Disposition.String())
		if r.Fencing == registry.FencingRequired {
			t.row("fencing", r.Fencing.String())
		}
		t.row("input", jsonText(r.Input))
		t.fact("event types", declaredTypes(r.EventTypes))
		if r.EnvRef != nil {
			t.row("env ref", *r.EnvRef)
		}
		if r.WakeTarget != nil {
			t.row("wake target", r.WakeTarget.ScopeID())
		}
		t.fact("created", atTime(r.CreatedAtMs))
		t.fact("updated", atTime(r.UpdatedAtMs))
		if r.EndedAtMs > 0 {
			t.row("ended", atTime(r.EndedAtMs))
		}
		if r.FirstStarted != nil {
			t.row("started", atTime(r.FirstStarted.StartedAtMs)+" by "+ownerText(r.FirstStarted.Owner))
		}
		if r.Wait != nil {
			t.row("waiting for", r.Wait.Kind.String()+" "+r.Wait.Name)
		}
		runsRows(t, &r)
		for _, life := range r.PastLives {
			t.row("earlier life", pastLifeText(life))
		}
		if request := r.AbandonRequest; request != nil {
			t.row("abandon request", atTime(request.RequestedAtMs)+" by "+request.RequestedBy)
		}
		if r.ExternalRef != nil {
			t.row("external ref", r.ExternalRef.Backend+" "+r.ExternalRef.ID)
		}
		if r.Status.AwaitOutput != nil {
			t.row("output", jsonText(*r.Status.AwaitOutput))
		}
	})
}

// declaredTypes leaves out the core types, which all processes have.
func declaredTypes(types []registry.ProcessEventType) string {
	var names []string
	for _, t := range types {
		if _, core := rules.CoreEventType(t.Name); !core {
			names = append(names, t.Name)
		}
	}
	return strings.Join(names, ", ")
}

func (a *app) showRecords(n subject, records []registry.ProcessRecord, nowMs uint64) error {
	return a.emit(records, func(t *table) {
		if len(records) == 0 {
			t.line(n.expand("no {jobs} match"))
			return
		}
		// The last column is wide, so it is there only when it has something to show.
		header := []string{"ID", "KIND", "STATUS", "ATTEMPTS", "FAILED", "WAITS FOR", "AGE", "UPDATED", "FAILING STEP"}
		if !slices.ContainsFunc(records, func(r registry.ProcessRecord) bool { return len(r.Runs.FailingSteps) > 0 }) {
			header = header[:len(header)-1]
		}
		t.row(header...)
		for _, r := range records {
			cells := []string{r.ID, r.Identity.Kind, r.Status.State.String(), number(r.Runs.Attempts), number(r.Runs.Failures), waitsFor(&r),
				since(r.CreatedAtMs, nowMs), since(r.UpdatedAtMs, nowMs) + " ago", failingStepCell(r.Runs.FailingSteps)}
			t.row(cells[:len(header)]...)
		}
	})
}

// failingStepCell describes the newest failing step, or returns "-".
func failingStepCell(steps []registry.StepFailure) string {
	if len(steps) == 0 {
		return "-"
	}
	newest := steps[len(steps)-1]
	text := fmt.Sprintf("%s, attempt %d: %s", shorten(newest.Step, maxNameBytes), newest.Attempts, errorText(newest.Code, newest.Message))
	if len(steps) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(steps)-1)
	}
	return text
}

// stepInBackoff returns the newest failing step of a job that is parked until a time.
func stepInBackoff(runs *registry.ProcessRuns) (step string, ok bool) {
	if runs.Parked == nil || runs.NotBeforeMs == 0 || len(runs.FailingSteps) == 0 {
		return "", false
	}
	return runs.FailingSteps[len(runs.FailingSteps)-1].Step, true
}

// since is the time between two moments of the cluster's clock.
func since(thenMs, nowMs uint64) string {
	return (time.Duration(nowMs-min(nowMs, thenMs)) * time.Millisecond).Round(time.Second).String()
}

// waitsFor says what a process waits for, "-" for nothing.
func waitsFor(r *registry.ProcessRecord) string {
	runs := &r.Runs
	var things []string
	for _, key := range r.HeldBackBy {
		things = append(things, "room under "+key)
	}
	if p := runs.Parked; p != nil {
		things = append(things, p.EventTypes...)
		if p.ProcessID != "" {
			things = append(things, "the end of "+p.ProcessID)
		}
	}
	if step, ok := stepInBackoff(runs); ok {
		things = append(things, "the retry of "+shorten(step, maxNameBytes)+" at "+atTime(runs.NotBeforeMs))
	} else if runs.NotBeforeMs > 0 {
		things = append(things, atTime(runs.NotBeforeMs))
	}
	if len(things) == 0 {
		return "-"
	}
	return strings.Join(things, ", ")
}
