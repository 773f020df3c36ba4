package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) limitCommand() *cobra.Command {
	return noun("limit", "Bound and pause the work under a key, over all workers",
		`A job names up to four keys, such as a provider and a customer, and has the key kind/KIND
besides. It is handed out only while all its keys have room. A slot is a live lease, so a
worker that dies leaves none behind.`,
		"  holdfast limit set openai --concurrency 20 --rate 600/1m\n  holdfast limit list",
		a.limitList(), a.limitSet(), a.limitPause(), a.limitResume(), a.limitRemove())
}

// noBound is the value of --concurrency and --rate that takes a bound away.
const noBound = "none"

func (a *app) limitSet() *cobra.Command {
	var given registry.Limit
	cmd := &cobra.Command{
		Use:   "set KEY",
		Short: "Say how many jobs may run and start under a key",
		Long: `Sets the limit of a key. A bound that is not given stays as it is, or is copied from the
prefix that counted so far. A lower limit stops no job that runs.

With --each, KEY is a prefix: each key that begins with it has the limit for itself, and
these keys take turns. The limit of an exact key wins, and else that of the longest prefix.`,
		Example: `  holdfast limit set openai --concurrency 20 --rate 600/1m
  holdfast limit set customer/ --each --concurrency 3
  holdfast limit set customer/ann --concurrency none
  holdfast limit set kind/email --rate 10/s`,
		Args: one("key"),
	}
	flags := cmd.Flags()
	flags.Var(&field{kind: kindText, set: func(text string) error {
		most, err := strconv.ParseUint(text, 10, 64)
		if given.Running = &most; text == noBound {
			given.Running = nil
		} else if err != nil {
			return errors.New("give a number such as 20, or none")
		}
		return nil
	}}, "concurrency", "how many may run at once, a `number`, or none for no bound")
	flags.Var(&field{kind: kindText, set: func(text string) (err error) {
		given.Starts, given.PerMs, err = parseRate(text)
		return err
	}}, "rate", "how many may start within a time, a `rate` such as 600/1m, or none for no bound")
	addAlias(flags, "running", "concurrency")
	addAlias(flags, "starts", "rate")
	each := flags.Bool("each", false, "for each key that begins with KEY")
	cmd.MarkFlagsOneRequired("concurrency", "rate", "each")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		target := registry.LimitTarget{Key: args[0], Each: *each}
		if strings.HasSuffix(target.Key, "*") || strings.HasSuffix(target.Key, "/") && !flags.Changed("each") {
			return wrongUsage("--each", "%s looks like a prefix: for each key that begins so, say %s --each. For all together, give their jobs a common key", target.Key, strings.TrimSuffix(target.Key, "*"))
		}
		limit, err := limitInForce(ctx, s, target)
		if err != nil {
			return err
		}
		if flags.Changed("concurrency") {
			limit.Running = given.Running
		}
		if flags.Changed("rate") {
			limit.Starts, limit.PerMs = given.Starts, given.PerMs
		}
		return a.showLimit(ctx, s, target, s.SetLimit(ctx, target, limit))
	})
	return cmd
}

// rateUnits are the words for a time that people write behind the slash.
var rateUnits = map[string]string{
	"s": "1s", "sec": "1s", "second": "1s", "m": "1m", "min": "1m", "minute": "1m", "h": "1h", "hour": "1h", "d": "24h", "1d": "24h", "day": "24h",
}

// parseRate reads "600/1m", "10/s" or "none".
func parseRate(text string) (starts, perMs uint64, err error) {
	if text == noBound {
		return 0, 0, nil
	}
	count, unit, _ := strings.Cut(strings.ReplaceAll(text, " ", ""), "/")
	starts, err = strconv.ParseUint(count, 10, 64)
	per, wrongTime := time.ParseDuration(cmp.Or(rateUnits[unit], unit))
	if err != nil || wrongTime != nil || starts == 0 || per <= 0 || per%time.Millisecond != 0 {
		return 0, 0, errors.New("give a number from 1 and a time, as in 600/1m, 10/s or 5000/24h, or none")
	}
	return starts, uint64(per.Milliseconds()), nil
}

// bindTarget returns the target that a key names. One that ends with a slash is a prefix.
func bindTarget(cmd *cobra.Command) func(key string) registry.LimitTarget {
	each := cmd.Flags().Bool("each", false, "KEY is a prefix; that is assumed if it ends with a slash")
	return func(key string) registry.LimitTarget {
		return registry.LimitTarget{Key: key, Each: *each || strings.HasSuffix(key, "/") && !cmd.Flags().Changed("each")}
	}
}

func targetOfKind(kind string) registry.LimitTarget {
	return registry.LimitTarget{Key: registry.KindKeyPrefix + kind}
}

func (a *app) limitPause() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "pause KEY",
		Short:   "Hand out no more jobs under a key",
		Long:    "Hands out no job with this key until limit resume. Jobs that run go on, and new ones can be submitted.",
		Example: "  holdfast limit pause openai --reason \"the provider is down\"",
		Args:    one("key"),
	}
	return a.pauses(cmd, bindTarget(cmd))
}

func (a *app) queuePause() *cobra.Command {
	return a.pauses(&cobra.Command{
		Use:     "pause KIND",
		Short:   "Hand out no more jobs of a kind",
		Long:    "Hands out no job of this kind until queue resume. Jobs that run go on, and new ones can be submitted.",
		Example: "  holdfast queue pause email --reason \"the provider is down\"",
		Args:    one("kind"),
	}, targetOfKind)
}

func (a *app) pauses(cmd *cobra.Command, targetOf func(string) registry.LimitTarget) *cobra.Command {
	reason := cmd.Flags().String("reason", "", "a `text` for others")
	return a.changesLimit(cmd, targetOf, func(s server, ctx context.Context, target registry.LimitTarget) error {
		if prefix, starred := strings.CutSuffix(target.Key, "*"); starred {
			return wrongUsage("--each", "a key has no wildcards: to pause each key that begins so, say limit pause %s --each", prefix)
		}
		return s.PauseLimit(ctx, target, *reason)
	})
}

func (a *app) limitResume() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "resume KEY",
		Short:   "End the pause of a key",
		Long:    "Hands out jobs with this key again, as far as their limits allow.",
		Example: "  holdfast limit resume openai",
		Args:    one("key"),
	}
	return a.changesLimit(cmd, bindTarget(cmd), server.ResumeLimit)
}

func (a *app) queueResume() *cobra.Command {
	return a.changesLimit(&cobra.Command{
		Use:     "resume KIND",
		Short:   "End the pause of a kind",
		Long:    "Hands out jobs of this kind again, as far as their limits allow.",
		Example: "  holdfast queue resume email",
		Args:    one("kind"),
	}, targetOfKind, server.ResumeLimit)
}

func (a *app) limitRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove KEY",
		Short:   "Remove the limit of a key",
		Long:    "Removes a limit. The limit of a prefix may then count for the key. A pause stays.",
		Example: "  holdfast limit remove openai\n  holdfast limit remove customer/",
		Args:    one("key"),
	}
	return a.changesLimit(cmd, bindTarget(cmd), server.RemoveLimit)
}

func (a *app) changesLimit(cmd *cobra.Command, targetOf func(string) registry.LimitTarget, change func(server, context.Context, registry.LimitTarget) error) *cobra.Command {
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if args[0] == "" {
			return wrongUsage("key", "the argument is empty: %s", cmd.UseLine())
		}
		target := targetOf(args[0])
		return a.showLimit(ctx, s, target, change(s, ctx, target))
	})
	return cmd
}

// limitInForce returns the limit of a target, or else that of its longest prefix.
func limitInForce(ctx context.Context, s server, target registry.LimitTarget) (limit registry.Limit, err error) {
	for r, err := range registry.Each(ctx, s.ListLimits) {
		switch {
		case err != nil:
			return limit, err
		case r.Limit == nil:
		case r.Key == target.Key && r.Each == target.Each:
			return *r.Limit, nil
		case r.Each && strings.HasPrefix(target.Key, r.Key): // longer ones come later
			limit = *r.Limit
		}
	}
	return limit, nil
}

// findLimit returns a record without limit and pause if the target has neither.
func findLimit(ctx context.Context, s server, target registry.LimitTarget) (registry.LimitRecord, error) {
	for r, err := range registry.Each(ctx, s.ListLimits) {
		if err != nil || r.Key == target.Key && r.Each == target.Each {
			return r, err
		}
	}
	return registry.LimitRecord{Key: target.Key, Each: target.Each}, nil
}

// showLimit shows a target after a change, unless that failed. It warns of a key that nobody uses,
// which may be mistyped.
func (a *app) showLimit(ctx context.Context, s server, target registry.LimitTarget, failure error) error {
	if failure != nil {
		return failure
	}
	var answer registry.AnswerInfo
	record, err := findLimit(registry.WithAnswerInfo(ctx, &answer), s, target)
	if err != nil {
		return err
	}
	keys, err := s.ListLimitKeys(ctx, target.Key, registry.PageRequest{Size: 1})
	if err != nil {
		return err
	}
	used := len(keys.Items) > 0 && (target.Each || keys.Items[0].Key == target.Key)
	ownPause := record.Paused != nil
	if used && !target.Each {
		record = keys.Items[0] // with the limit or pause of a prefix
	}
	return a.emit(record, func(t *table) {
		if limitRows(t, []registry.LimitRecord{record}, answer.ClockMs); !used {
			t.line(oneLine(fmt.Sprintf("no job has the key %s at present", keyText(&record))))
		} else if record.Paused != nil && !ownPause {
			t.line("the pause is that of a prefix: limit list shows it")
		}
	})
}
