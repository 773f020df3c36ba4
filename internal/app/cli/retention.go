package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) retentionCommand() *cobra.Command {
	return noun("retention", "Have ended processes deleted by themselves",
		`Ended processes stay, in memory too, until somebody prunes them, or a rule says for
how long they are kept.`,
		"  holdfast retention set --completed 24h --failed 720h\n  holdfast retention list",
		a.retentionSet(), a.retentionList(), a.retentionRemove())
}

func (a *app) retentionSet() *cobra.Command {
	var kind string
	var completed, failed time.Duration
	cmd := &cobra.Command{
		Use:   "set --completed TIME --failed TIME",
		Short: "Say for how long ended processes are kept",
		Long: `From then on the cluster deletes a process that has ended when its last update is as
long ago as the rule says. --failed is for all that did not succeed: cancelled and
abandoned ones too. Without one of the two flags, these are kept for ever.

A rule with --kind takes the place of the general one for that kind, as a whole. Setting
a rule again replaces it.

A process stays longer while another one may need it: one that waited for its end and
has not gone on, or one that has caused it (--caused-by in "process list") and still
runs, or has failed and is kept.

The id of a deleted process is free: whoever submits a job under it again runs it again.
After a change of leader nothing is deleted for ten minutes.`,
		Example: "  holdfast retention set --completed 24h --failed 720h\n  holdfast retention set --kind email --completed 1h --failed 168h",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().DurationVar(&completed, "completed", 0, "how long those are kept that succeeded, for example 24h; 0 for ever")
	cmd.Flags().DurationVar(&failed, "failed", 0, "how long all others are kept, for example 720h; 0 for ever")
	cmd.Flags().StringVar(&kind, "kind", "", "only for this `kind`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		flags := cmd.Flags()
		switch {
		case !flags.Changed("completed") && !flags.Changed("failed"):
			return wrongUsage("--completed", "say how long processes are kept: --completed 24h, --failed 720h, or both")
		case flags.Changed("kind") && kind == "":
			return wrongUsage("--kind", "--kind is empty: leave it out for a rule for all kinds")
		case completed < 0 || failed < 0:
			return wrongUsage("--completed", "a time must not be negative")
		}
		rule := registry.RetentionRule{Kind: kind, CompletedMs: roundedUp(completed), FailedMs: roundedUp(failed)}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			if err := s.SetRetention(ctx, rule); err != nil {
				return err
			}
			older, more, err := countOutlived(ctx, s, rule)
			if err != nil {
				return fmt.Errorf("the rule is set, and how much is older already could not be counted: %w", err)
			}
			return a.emit(struct {
				registry.RetentionRule
				Older int `json:"older"`
			}{rule, older}, func(t *table) {
				t.row("for", ofKind(rule.Kind))
				t.row("completed", keptFor(rule.CompletedMs))
				t.row("failed", keptFor(rule.FailedMs))
				text := number(uint64(older))
				if more {
					text = "at least " + text
				}
				t.row("to delete", text+", within minutes; those that another process may need stay longer")
				t.line("A deleted id is free: a job that is submitted under it again runs again.")
			})
		})(cmd, args)
	}
	return cmd
}

// roundedUp keeps a time that is not zero from becoming zero, which is for ever.
func roundedUp(d time.Duration) uint64 {
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}

// countOutlived counts what is older than a rule allows now.
func countOutlived(ctx context.Context, s server, rule registry.RetentionRule) (older int, more bool, err error) {
	nowMs, err := clusterClock(ctx, s)
	if err != nil {
		return 0, false, err
	}
	rules, err := s.ListRetention(ctx)
	if err != nil {
		return 0, false, err
	}
	own := map[string]bool{}
	for _, r := range rules {
		own[r.Kind] = true
	}
	return countPrunable(ctx, s, registry.ProcessListFilter{Status: registry.StatusAny, Kind: rule.Kind}, func(r *registry.ProcessRecord) bool {
		keepMs := rule.FailedMs
		if r.Status.State == registry.StateCompleted {
			keepMs = rule.CompletedMs
		}
		return keepMs > 0 && r.UpdatedAtMs+keepMs <= nowMs && (rule.Kind != "" || !own[r.Identity.Kind])
	})
}

func ofKind(kind string) string {
	if kind == "" {
		return "all other kinds"
	}
	return kind
}

func keptFor(ms uint64) string {
	if ms == 0 {
		return "kept"
	}
	return "deleted after " + (time.Duration(ms) * time.Millisecond).String()
}

func (a *app) retentionList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List for how long ended processes are kept",
		Long:    "Lists the rules. What has none is kept.",
		Example: "  holdfast retention list\n  holdfast retention list --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			rules, err := s.ListRetention(ctx)
			if err != nil {
				return err
			}
			return a.emit(rules, func(t *table) {
				if len(rules) == 0 {
					t.line("no rules: all ended processes are kept")
					return
				}
				t.row("KIND", "COMPLETED", "FAILED")
				for _, rule := range rules {
					t.row(ofKind(rule.Kind), keptFor(rule.CompletedMs), keptFor(rule.FailedMs))
				}
			})
		}),
	}
}

func (a *app) retentionRemove() *cobra.Command {
	var kind string
	cmd := &cobra.Command{
		Use:   "remove",
		Short: "Remove a rule",
		Long: `Removes the rule of a kind, or without --kind the general one. Once the command returns,
nothing is deleted by it any more. It is no error if there is no such rule.`,
		Example: "  holdfast retention remove\n  holdfast retention remove --kind email",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&kind, "kind", "", "the rule of this `kind`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("kind") && kind == "" {
			return wrongUsage("--kind", "--kind is empty: leave it out to remove the general rule")
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			if err := s.RemoveRetention(ctx, kind); err != nil {
				return err
			}
			return a.emit(struct {
				Kind string `json:"kind"`
			}{kind}, func(t *table) { t.line(oneLine("there is no rule for " + ofKind(kind) + " any more")) })
		})(cmd, args)
	}
	return cmd
}
