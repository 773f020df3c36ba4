package queuecmd

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// busiestKeys is the number of keys that "limit list" shows for each prefix.
const busiestKeys = 20

func (g *group) limitList() *cobra.Command {
	return &cobra.Command{
		Use:   "list [PREFIX]",
		Short: "List limits and pauses with their current usage",
		Long: `Lists all limits and pauses, and the 20 busiest keys under each prefix. With PREFIX, it lists
every key in use that starts with PREFIX, whether or not it has a limit.

THROTTLED counts the jobs that are due while the key is at its limit or paused. OLDEST is the
age of the oldest of them.`,
		Example: "  holdfast limit list\n  holdfast limit list customer/ --output json",
		Args:    cobra.MaximumNArgs(1),
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) (err error) {
			var answer registry.AnswerInfo
			var records []registry.LimitRecord
			var notes []string
			ctx = registry.WithAnswerInfo(ctx, &answer)
			if len(args) > 0 {
				records, err = keysInUse(ctx, s, args[0])
			} else {
				records, notes, err = g.limitsWithKeys(ctx, s)
			}
			if err != nil {
				return err
			}
			return g.term.Emit(append([]registry.LimitRecord{}, records...), func(t *ui.Table) {
				if len(records) == 0 {
					t.Line([]string{"no limits: create one with limit set", "no job currently has a key with this prefix"}[len(args)])
					return
				}
				limitRows(t, records, answer.ClockMs)
				for _, note := range notes {
					t.Line(ui.OneLine(note))
				}
			})
		}),
	}
}

func keysInUse(ctx context.Context, s remote.Server, prefix string) ([]registry.LimitRecord, error) {
	return registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
		page.Size = registry.MaxPageSize
		return s.ListLimitKeys(ctx, prefix, page)
	})
}

// limitsWithKeys returns all limits and the busiest keys of each prefix, sorted by key. The notes
// say how to list the omitted keys.
func (g *group) limitsWithKeys(ctx context.Context, s remote.Server) (records []registry.LimitRecord, notes []string, err error) {
	limits, err := registry.Collect(ctx, s.ListLimits)
	if err != nil {
		return nil, nil, err
	}
	for _, limit := range limits {
		if !limit.Each {
			continue
		}
		keys, err := keysInUse(ctx, s, limit.Key)
		if err != nil {
			return nil, nil, err
		}
		if len(keys) > busiestKeys {
			notes = append(notes, "to list all "+ui.Count(len(keys), "key")+" of this prefix: "+g.term.Program+" limit list "+rules.ShellOperand(limit.Key))
			slices.SortStableFunc(keys, func(a, b registry.LimitRecord) int { return cmp.Compare(b.HeldBack+b.Running, a.HeldBack+a.Running) })
			keys = keys[:busiestKeys]
		}
		records = append(records, keys...)
	}
	records = append(records, limits...)
	slices.SortStableFunc(records, func(a, b registry.LimitRecord) int { return cmp.Compare(keyText(&a), keyText(&b)) })
	return slices.CompactFunc(records, func(a, b registry.LimitRecord) bool { return a.Key == b.Key && a.Each == b.Each }), notes, nil
}

func keyText(r *registry.LimitRecord) string {
	if r.Each {
		return r.Key + " (each)"
	}
	return r.Key
}

func limitRows(t *ui.Table, records []registry.LimitRecord, nowMs uint64) {
	t.Row("KEY", "RUNNING", "CONCURRENCY", "STARTS", "RATE", "THROTTLED", "OLDEST", "NOTE")
	for _, r := range records {
		running, most, starts, rate, held, oldest, note := ui.Number(r.Running), "-", "-", "-", ui.Number(r.HeldBack), "-", "no limit, no pause"
		if limit := r.Limit; limit != nil {
			note = "set by " + ui.Author(r.SetBy) + " " + ui.Since(r.SetAtMs, nowMs) + " ago"
			if limit.Running != nil {
				most = ui.Number(*limit.Running)
			}
			if limit.Starts > 0 {
				starts, rate = ui.Number(r.Starts), rateText(limit.Starts, limit.PerMs)
			}
		}
		if r.Each {
			running, starts, held = "-", "-", "-"
		}
		if r.HeldBack > 0 {
			oldest = ui.Since(r.OldestHeldBackMs, nowMs)
		}
		if r.ReservedFor != "" {
			note += "; reserved for " + r.ReservedFor
		}
		if r.Paused != nil {
			note = pauseText(r.Paused, nowMs)
		}
		t.Row(keyText(&r), running, most, starts, rate, held, oldest, note)
	}
}

// rateText formats a rate without trailing zero units: "600/1m" rather than "600/1m0s".
func rateText(starts, perMs uint64) string {
	return ui.Number(starts) + "/" + strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace((time.Duration(perMs) * time.Millisecond).String())
}

func pauseText(pause *registry.Pause, nowMs uint64) string {
	return strings.TrimSuffix("paused by "+ui.Author(pause.By)+" "+ui.Since(pause.AtMs, nowMs)+" ago: "+pause.Reason, ": ")
}

// pauseLines prints one line per pause. It prints nothing if the cluster does not support limits or
// the caller may not read them.
func pauseLines(ctx context.Context, t *ui.Table, s remote.Server, nowMs uint64) {
	for r, err := range registry.Each(ctx, s.ListLimits) {
		if code := registry.CodeOf(err); err != nil && code != registry.CodeUnsupported && code != registry.CodePermissionDenied {
			t.Line(ui.OneLine("cannot read pauses: " + err.Error()))
		} else if r.Paused != nil {
			t.Line(ui.OneLine(keyText(&r) + " was " + pauseText(r.Paused, nowMs)))
		}
	}
}
