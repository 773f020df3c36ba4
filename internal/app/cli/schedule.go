package cli

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (a *app) scheduleCommand() *cobra.Command {
	return noun("schedule", "See, pause, run and change what runs again and again",
		`A schedule makes a job at each of its times. Workers declare those that their program
has; an operator may pause them, run them by hand, or give them other times.`,
		"  holdfast schedule list\n  holdfast schedule pause nightly --reason \"month end\"",
		a.scheduleList(), a.scheduleShow(), a.scheduleSet(), a.schedulePause(), a.scheduleResume(), a.scheduleRun(), a.scheduleRemove())
}

// bindKind adds the flag that tells schedules of one name apart.
func bindKind(cmd *cobra.Command) *string {
	return cmd.Flags().String("kind", "", "the `kind` of its jobs, if several schedules have this name")
}

func (a *app) scheduleList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List schedules by name",
		Long: `Lists each schedule with its times, the next one, the last job and how that ended, and
who has set it. One that no worker declares any more rests: it makes no jobs until one
does again.`,
		Example: "  holdfast schedule list\n  holdfast schedule list --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			schedules, err := registry.Collect(ctx, s.ListSchedules)
			if err != nil {
				return err
			}
			if schedules == nil {
				schedules = []registry.ScheduleRecord{} // [] in JSON, and not null
			}
			return a.emit(schedules, func(t *table) {
				if len(schedules) == 0 {
					t.line("no schedules: workers declare theirs, and schedule set makes one")
					return
				}
				t.row("NAME", "KIND", "TIMES", "NEXT", "LAST", "ENDED", "SET BY")
				for i := range schedules {
					r := &schedules[i]
					last, ended := "-", "-"
					if r.Last != nil {
						last, ended = atTimeOf(r, r.Last.AtMs), stateOfRun(r.Last)
					}
					t.row(r.Name, r.Kind, timesOf(r), nextOf(r), last, ended, setBy(r))
				}
			})
		}),
	}
}

// timesOf shows the times of the first job, and how many others there are.
func timesOf(r *registry.ScheduleRecord) string {
	if len(r.Spec.Jobs) == 0 {
		return "-"
	}
	text := r.Spec.Jobs[0].Times
	if more := len(r.Spec.Jobs) - 1; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

func nextOf(r *registry.ScheduleRecord) string {
	switch {
	case r.Paused != nil:
		return "paused by " + authorText(r.Paused.By)
	case r.Resting:
		return "no worker declares it"
	case r.NextMs == 0:
		return "never"
	}
	return atTimeOf(r, r.NextMs)
}

func stateOfRun(run *registry.ScheduleRun) string {
	if run.State == 0 {
		return "deleted"
	}
	return run.State.String()
}

func setBy(r *registry.ScheduleRecord) string {
	if r.ByWorker {
		return "worker " + r.SetBy.Name
	}
	return authorText(r.SetBy)
}

// authorText says whether anybody has checked the name.
func authorText(author registry.Author) string {
	name := cmp.Or(author.Name, "somebody")
	if author.Unverified {
		name += " (not verified)"
	}
	return name
}

// atTimeOf shows a time in the time zone of a schedule, as in "Mon 07:30 (CET)".
func atTimeOf(r *registry.ScheduleRecord, epochMs uint64) string {
	zone := time.UTC
	if len(r.Spec.Jobs) > 0 {
		zone = cron.Zone(r.Spec.Jobs[0].Times)
	}
	at, now := time.UnixMilli(int64(epochMs)).In(zone), time.Now().In(zone)
	day, clock, name := at.Format(time.DateOnly), at.Format("15:04"), " UTC"
	if at.Second() != 0 {
		clock = at.Format(time.TimeOnly)
	}
	if zone != time.UTC {
		name = " (" + at.Format("MST") + ")"
	}
	for days, word := range map[int]string{-1: "yesterday", 0: "today", 1: "tomorrow"} {
		if day == now.AddDate(0, 0, days).Format(time.DateOnly) {
			return word + " " + clock + name
		}
	}
	if at.After(now) && at.Before(now.AddDate(0, 0, 6)) {
		day = at.Format("Mon")
	}
	return day + " " + clock + name
}

func (a *app) showSchedule(r registry.ScheduleRecord, err error) error {
	if err != nil {
		return err
	}
	return a.emit(r, func(t *table) {
		t.row("name", r.Name)
		t.row("kind", r.Kind)
		for _, job := range r.Spec.Jobs {
			t.row("times", job.Times)
			t.row("  input", jsonText(job.Registration.Input))
		}
		t.row("next", nextOf(&r))
		if r.Paused != nil {
			t.row("paused", atTime(r.Paused.AtMs))
			t.fact("reason", r.Paused.Reason)
		}
		if r.Last != nil {
			t.row("last", atTimeOf(&r, r.Last.AtMs)+", "+stateOfRun(r.Last)+": "+r.Last.ProcessID)
		}
		missed := uint64(registry.DefaultMissed)
		if r.Spec.Missed != nil {
			missed = *r.Spec.Missed
		}
		if missed == 0 {
			t.row("missed times", "are left out")
		} else {
			t.row("missed times", "the latest "+number(missed)+" are made up")
		}
		if r.Spec.Overlap > registry.OverlapStart {
			t.row("overlap", r.Spec.Overlap.String())
		}
		t.row("set by", setBy(&r))
		t.fact("problem", r.Problem)
	})
}

func (a *app) scheduleShow() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show NAME",
		Short:   "Show a schedule",
		Long:    "Shows a schedule with the input of its jobs, its last job, and why a time got none.",
		Example: "  holdfast schedule show nightly\n  holdfast schedule show cleanup --kind mail --output json",
		Args:    one("name"),
	}
	kind := bindKind(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showSchedule(a.findSchedule(ctx, s, registry.ScheduleKey{Name: args[0], Kind: *kind}))
	})
	return cmd
}

// findSchedule returns the schedule with a name, and a kind if that is not empty.
func (a *app) findSchedule(ctx context.Context, s server, key registry.ScheduleKey) (found registry.ScheduleRecord, err error) {
	for r, err := range registry.Each(ctx, s.ListSchedules) {
		switch {
		case err != nil:
			return r, err
		case r.Name != key.Name || key.Kind != "" && r.Kind != key.Kind:
		case found.Name != "":
			return r, wrongUsage("--kind", "schedules of %s and %s are called %s: say which one by --kind", found.Kind, r.Kind, r.Name)
		default:
			found = r
		}
	}
	if found.Name == "" {
		err = registry.Errorf(registry.CodeNotFound, registry.Fields{Field: "key"}, "there is no schedule `%s`", key.Name)
	}
	return found, err
}

func (a *app) scheduleSet() *cobra.Command {
	change := scheduleChange{missed: registry.DefaultMissed}
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Make a schedule, or change one",
		Long: `Makes a schedule, or changes one, also if workers declare it. The change counts through all
deploys, until "schedule remove". All that is not given stays as it is; a new schedule
needs --cron and --kind.

The times are those of a crontab: minute, hour, day of the month, month and day of the week.
They are UTC, unless a time zone stands before them. "@every 15m" counts from 1970 on;
@hourly, @daily, @weekly, @monthly and @yearly are short for times.

The jobs are for workers of package work. The input may also be given as @file, or as - for
stdin.`,
		Example: `  holdfast schedule set reports --cron "TZ=Europe/Berlin 30 7 * * 1-5" --kind report --input '"yesterday"'
  holdfast schedule set reports --cron "0 6 * * *"
  holdfast schedule set reports --missed 1 --overlap skip
  holdfast schedule set reports --policy '{"max_failures":3,"total_ms":3600000}'`,
		Args: one("name"),
	}
	flags := cmd.Flags()
	kind := bindKind(cmd)
	flags.StringVar(&change.times, "cron", "", "cron `expression`, optionally prefixed with TZ=ZONE")
	addAlias(flags, "times", "cron")
	a.bindForm(flags, &change.input, "input", "the input of each job, as `JSON`")
	a.bindForm(flags, &change.policy, "policy", "how the jobs are handed out, as `JSON`: see process register")
	flags.Uint64Var(&change.missed, "missed", change.missed, "how many missed times are made up, a `number`: the latest ones, from 0 for none to 10000")
	bindWord(flags, &change.overlap, "overlap", "at a time when the last job has not ended, a `word`: start another one, skip the time, or wait")
	flags.Lookup("kind").Usage = "the `kind` of its jobs: needed for a new schedule, and if several have this name"
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		change.missedGiven, change.policyGiven = flags.Changed("missed"), flags.Changed("policy")
		key := registry.ScheduleKey{Name: args[0], Kind: *kind}
		present, err := a.findSchedule(ctx, s, key)
		if registry.CodeOf(err) == registry.CodeNotFound {
			if err := change.create(ctx, s, key); err != nil {
				return err
			}
			return a.showSchedule(a.findSchedule(ctx, s, key))
		}
		if err == nil {
			err = change.apply(&present.Spec)
		}
		if err != nil {
			return err
		}
		return a.showSchedule(s.SetSchedule(ctx, present.Spec))
	})
	return cmd
}

// scheduleChange has what "schedule set" was given.
type scheduleChange struct {
	times                    string
	input                    registry.JSON
	policy                   registry.ProcessPolicy
	missed                   uint64
	overlap                  registry.ScheduleOverlap
	missedGiven, policyGiven bool
}

// create makes a schedule whose jobs are like those that package work submits.
func (c *scheduleChange) create(ctx context.Context, s server, key registry.ScheduleKey) error {
	if key.Kind == "" || c.times == "" {
		return wrongUsage("--cron", "there is no schedule %s yet: a new one needs --cron and --kind", key.Name)
	}
	spec := work.ScheduleSpec{Name: key.Name, Times: c.times, Kind: key.Kind, Input: c.input, Overlap: c.overlap, Missed: int(min(c.missed, registry.MaxMissed+1))}
	if c.missed == 0 {
		spec.Missed = work.MissedNone
	}
	if c.policyGiven {
		spec.Options = []work.Option{func(r *registry.ProcessRegistration) { r.Policy = c.policy }}
	}
	return work.SetSchedule(ctx, s, spec)
}

// apply changes a spec.
func (c *scheduleChange) apply(spec *registry.ScheduleSpec) error {
	for i := range spec.Jobs {
		registration := &spec.Jobs[i].Registration
		if c.input != nil {
			registration.Input = registry.ProcessInput{Kind: registry.InputExternal, Metadata: c.input}
		}
		if c.policyGiven {
			registration.Policy = c.policy
		}
	}
	if c.times != "" {
		first := spec.Jobs[0]
		for _, job := range spec.Jobs {
			if !registry.EqualJSON(registry.JSON(jsonText(job.Registration)), registry.JSON(jsonText(first.Registration))) {
				return wrongUsage("--cron", "its %d times have different jobs: give --input and --policy too", len(spec.Jobs))
			}
		}
		first.Times = c.times
		spec.Jobs = []registry.ScheduledJob{first}
	}
	if c.missedGiven {
		spec.Missed = &c.missed
	}
	if c.overlap != 0 {
		spec.Overlap = c.overlap
	}
	return nil
}

func (a *app) schedulePause() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "pause NAME",
		Short: "Make no jobs until the schedule is resumed",
		Long: `Pauses a schedule, also through deploys. Times in the pause are not made up. A job that
runs goes on; "process cancel" ends it.`,
		Example: "  holdfast schedule pause nightly --reason \"month end\"\n  holdfast schedule resume nightly",
		Args:    one("name"),
	}
	cmd.Flags().StringVar(&reason, "reason", "", "a `text` for others")
	kind := bindKind(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showSchedule(s.PauseSchedule(ctx, registry.ScheduleKey{Name: args[0], Kind: *kind}, reason))
	})
	return cmd
}

func (a *app) scheduleResume() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "resume NAME",
		Short:   "End a pause",
		Long:    "Ends the pause of a schedule. The next job comes at its next time; schedule run makes one at once.",
		Example: "  holdfast schedule resume nightly",
		Args:    one("name"),
	}
	kind := bindKind(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showSchedule(s.ResumeSchedule(ctx, registry.ScheduleKey{Name: args[0], Kind: *kind}))
	})
	return cmd
}

func (a *app) scheduleRun() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run NAME",
		Short: "Make a job of the schedule now",
		Long: `Makes one more job, like that of the next time, also while the schedule is paused. The
times stay as they are.`,
		Example: "  holdfast schedule run nightly",
		Args:    one("name"),
	}
	kind := bindKind(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showRecord(s.RunSchedule(ctx, registry.ScheduleKey{Name: args[0], Kind: *kind}))
	})
	return cmd
}

func (a *app) scheduleRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Give a schedule back to the workers, or delete it",
		Long: `Takes away what "schedule set" has set: then the times count that workers declare. A
schedule that no worker declares is deleted; its jobs stay. One that workers declare
cannot be removed: pause it.`,
		Example: "  holdfast schedule remove reports",
		Args:    one("name"),
	}
	kind := bindKind(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		key := registry.ScheduleKey{Name: args[0], Kind: *kind}
		before, err := a.findSchedule(ctx, s, key)
		if err != nil && registry.CodeOf(err) != registry.CodeNotFound {
			return err
		}
		if err := s.RemoveSchedule(ctx, key); err != nil {
			return err
		}
		result := "the schedule " + key.Name + " is deleted, and its jobs stay"
		switch _, err := a.findSchedule(ctx, s, key); {
		case before.Name == "":
			result = "there is no schedule " + key.Name + ": nothing was removed"
		case err == nil:
			result = "the schedule " + key.Name + " goes on as its workers declare it"
		case registry.CodeOf(err) != registry.CodeNotFound:
			return err
		}
		return a.emit(key, func(t *table) {
			t.line(oneLine(result))
			t.fact("problem", before.Problem)
		})
	})
	return cmd
}
