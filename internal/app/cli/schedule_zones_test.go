package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

func TestScheduleSet_RejectsAnAmbiguousExpression(t *testing.T) {
	d := newDesk(t)
	const spelledOut = "TZ=Europe/Berlin 0 3 1-7 * 0-7/7"
	got := d.run("schedule", "set", "s", "--kind", "k", "--cron", "TZ=Europe/Berlin 0 3 1-7 * */7")
	if got.code == cmdline.ExitOK || !strings.Contains(got.stderr, spelledOut) {
		t.Errorf("got %+v, want an error with the unambiguous spelling", got)
	}
	d.must("schedule", "set", "s", "--kind", "k", "--cron", spelledOut)
}

func TestScheduleCommands_ShowZoneVersion(t *testing.T) {
	d := newDesk(t)
	d.must("schedule", "set", "s", "--kind", "k", "--cron", "TZ=Europe/Berlin 0 3 * * *")
	for _, args := range [][]string{{"version"}, {"schedule", "show", "s"}} {
		if text := d.must(args...); !strings.Contains(text, "tzdata") || !strings.Contains(text, cron.Embedded().Version) {
			t.Errorf("%q lacks the version of the time zones:\n%s", args, text)
		}
	}
}
