package cron_test

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

func TestAmbiguityOnlyWhereACrontabHasOtherDays(t *testing.T) {
	for text, want := range map[string]string{
		"0 3 1-7 * */7":                  `write "0 3 1-7 * 0-7/7"`,
		"TZ=Europe/Berlin 0 3 */2 * mon": `write "TZ=Europe/Berlin 0 3 1-31/2 * mon"`,
		"*/5 * */2 * */2":                `write "*/5 * 1-31/2 * 0-7/2"`,
		"0 3 */2 * 0-6":                  "either day field",
		"0 3 1,* * 5":                    `write "0 3 1,1-31 * 5"`,
		"0 3 1,1-31 * 5":                 "",
		"0 3 */2 * *":                    "",
		"0 3 * * */2":                    "",
		"0 3 */2 * ?":                    "",
		"0 3 */1 * 5":                    "",
		"0 3 1,* * 0-6":                  "",
		"0 3 1,15 * 5":                   "",
		"0 3 1-31/2 * 5":                 "",
		"0 3 */2 * mox":                  "",
		"@every 1h":                      "",
	} {
		if got := cron.Ambiguity(text); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// TestDialect pins the differences from crontab(5) that docs/spec/queue-details.md lists.
func TestDialect(t *testing.T) {
	for text, same := range map[string]string{
		"0 3 1-7 * */7":       "0 3 1-7 * 0-7/7",
		"0 3 */2 * mon":       "0 3 1-31/2 * mon",
		"0 3 1,* * 5":         "0 3 * * 5",
		"0 22-2 * * fri-mon":  "0 0,1,2,22,23 * * 0,1,5,6",
		"5/20 3 * * *":        "5,25,45 3 * * *",
		"0 3 ? JAN,mar-apr 7": "0 3 * 1,3,4 0",
		"@midnight":           "0 0 * * *",
		"@annually":           "0 0 1 1 *",
	} {
		a, b := mustParse(t, text), mustParse(t, same)
		for at, i := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), 0; i < 40; at, i = a.Next(at), i+1 {
			if !a.Next(at).Equal(b.Next(at)) {
				t.Fatalf("after %s: %q runs at %s, and %q at %s", at, text, a.Next(at), same, b.Next(at))
			}
		}
	}
	for _, text := range []string{"@reboot", "0~30 3 * * *", "*/60 * * * *", "0 3 0 * *", "0 3 * 0 *", "0 3 30 2 *", "0 3 * * monday"} {
		if _, err := cron.Parse(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func FuzzAmbiguity(f *testing.F) {
	for _, text := range []string{"0 3 1-7 * */7", "TZ=Asia/Gaza 0 3 ?/2,5 * 1,*", "@every 1h 2 3 4", "0 3 , * ,"} {
		f.Add(text)
	}
	f.Fuzz(func(_ *testing.T, text string) { cron.Ambiguity(text) })
}
