package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestFlagAlias_BehavesLikeItsFlag runs each command line under both names, on two equal registries.
func TestFlagAlias_BehavesLikeItsFlag(t *testing.T) {
	for _, test := range []struct{ command, name, alias, value, other, shows string }{
		{"schedule set nightly --kind report", "--cron", "--times", "@daily", "@hourly", `"times":"@daily"`},
		{"limit set openai", "--concurrency", "--running", "20", "none", `"running":20`},
		{"limit set openai", "--rate", "--starts", "600/1m", "10/s", `"starts":600`},
		{"process continue --kind email", "--spread", "--over", "10m", "5m", "10m0s"},
		{"process restart --kind email", "--spread", "--over", "10m", "5m", "10m0s"},
		{"process cancel --kind email", "--spread", "--over", "10m", "5m", "10m0s"},
		{"job release --kind email", "--spread", "--over", "10m", "5m", "10m0s"},
	} {
		t.Run(test.command+" "+test.alias, func(t *testing.T) {
			args := func(flags ...string) []string { return append(strings.Fields(test.command), flags...) }
			run := func(flags ...string) string { return newDesk(t).must(args(append(flags, "--output", "json")...)...) }
			want := run(test.name, test.value)
			if !strings.Contains(want, test.shows) {
				t.Errorf("%s had no effect: %s", test.name, want)
			}
			for _, flags := range [][]string{
				{test.alias, test.value},
				{test.alias, test.value, test.name, test.value},
			} {
				if got := run(flags...); got != want {
					t.Errorf("%v:\n got %s\nwant %s", flags, got, want)
				}
			}

			d := newDesk(t)
			for _, flags := range [][]string{
				{test.alias, test.value, test.name, test.other},
				{test.name, test.value, test.alias, test.other},
			} {
				got := d.run(args(flags...)...)
				if got.code != cmdline.ExitUsage || d.opened > 0 || !strings.Contains(got.stderr, test.alias+" is an alias of "+test.name) {
					t.Errorf("%v: exit code %d, %d connections, stderr %q", flags, got.code, d.opened, got.stderr)
				}
			}

			for place, text := range map[string]string{
				"help":       d.must(args("--help")...),
				"completion": d.run(append([]string{"__complete"}, args(test.name[:3])...)...).stdout + d.run(append([]string{"__complete"}, args(test.alias[:3])...)...).stdout,
				"suggestion": d.run(args(test.alias + "x")...).stderr,
			} {
				words := strings.Fields(strings.ReplaceAll(text, "?", " "))
				if !slices.Contains(words, test.name) || slices.Contains(words, test.alias) {
					t.Errorf("the %s must have %s and not %s:\n%s", place, test.name, test.alias, text)
				}
			}
		})
	}
}

func TestClusterResetClock_HiddenAlias(t *testing.T) {
	run := func(verb string) string { return newDesk(t).must("cluster", verb, "--yes", "--output", "json") }
	if got, want := run("mend-clock"), run("reset-clock"); got != want || !strings.Contains(want, `"clock_ms"`) {
		t.Errorf("mend-clock printed %s, reset-clock %s", got, want)
	}
	d := newDesk(t)
	for _, args := range [][]string{{"cluster"}, {"cluster", "--help"}, {"__complete", "cluster", ""}} {
		got := d.run(args...)
		if text := got.stdout + got.stderr; !strings.Contains(text, "reset-clock") || strings.Contains(text, "mend-clock") {
			t.Errorf("%v must list only reset-clock:\n%s", args, text)
		}
	}
	d.unattended = true
	if got := d.run("cluster", "mend-clock", "--output", "json"); got.code != cmdline.ExitUsage || decode[registry.ErrorJSON](t, got.stderr).Field != "--yes" {
		t.Errorf("without --yes: exit code %d, stderr %q", got.code, got.stderr)
	}
}
