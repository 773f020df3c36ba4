package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

func TestScheduleCommands_ShowWarningsAndZoneVersion(t *testing.T) {
	d := newDesk(t)
	const times, warning = "TZ=Europe/Berlin 0 3 1-7 * */7", "either day field"
	for _, args := range [][]string{
		{"schedule", "set", "s", "--kind", "k", "--cron", times}, {"schedule", "show", "s"}, {"schedule", "list"},
		{"schedule", "pause", "s"}, {"schedule", "list", "--output", "json"},
	} {
		if text := d.must(args...); strings.Count(text, warning) != 1 {
			t.Errorf("%q does not warn once:\n%s", args, text)
		}
	}
	for _, args := range [][]string{{"version"}, {"schedule", "show", "s"}} {
		if text := d.must(args...); !strings.Contains(text, "tzdata") || !strings.Contains(text, cron.Embedded().Version) {
			t.Errorf("%q lacks the version of the time zones:\n%s", args, text)
		}
	}
}
