package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
)

func TestRepair_KeepsSubmittedOptions(t *testing.T) {
	const register = `process register --disposition rerunnable --input {"type":"external"} --limit-keys api ` +
		`--policy {"priority":3,"max_failures":5,"total_ms":9000000000,"labels":{"team":"a"}} --after 720h --id p`
	for repair, id := range map[string]string{
		"continue p":                  "p",
		"restart p":                   "p",
		"continue --status cancelled": "p",
		"restart --status cancelled":  "p",
		"retry p":                     "p-retry-1",
	} {
		t.Run(repair, func(t *testing.T) {
			d := newDesk(t)
			submitted := d.shown(strings.Fields(register)...)
			d.must("job", "cancel", "p")
			d.nowMs += 1000
			d.must(strings.Fields("job " + repair + " --output json")...)
			repaired := d.shown("job", "get", id)
			repaired.ID, repaired.Provenance = submitted.ID, submitted.Provenance
			if was, is := ui.JSON(submitted.ProcessRegistration), ui.JSON(repaired.ProcessRegistration); is != was {
				t.Errorf("submitted as\n%s\nand repaired as\n%s", was, is)
			}
			if repaired.Status.State.Terminal() || repaired.Runs.NotBeforeMs != submitted.Runs.NotBeforeMs || len(d.next()) > 0 {
				t.Errorf("it is %s and due at %d, want %d", repaired.Status.State, repaired.Runs.NotBeforeMs, submitted.Runs.NotBeforeMs)
			}
		})
	}
}

func TestRepair_DryRunShowsDueTimes(t *testing.T) {
	d := newDesk(t)
	const register = `process register --disposition rerunnable --input {"type":"external"} --id `
	for _, job := range []string{"later-1 --after 24h", "later-2 --after 720h", "now"} {
		d.must(strings.Fields(register + job)...)
	}
	for _, step := range [][2]string{
		{"job release --kind external --dry-run", `all would be ready immediately, including 2 that would otherwise be due between 1970-01-02 .* and 1970-01-31 `},
		{"job cancel --kind external", `bulk operation 1`},
		{"job release --kind external --status any --dry-run", `0 of 0 released$`},
		{"job continue later-1 --dry-run", `it would keep its delay, and be ready at 1970-01-02 `},
		{"job restart now --dry-run", `it would be ready immediately`},
		{"job continue --status cancelled --id-prefix later-2 --dry-run", `all would keep their delay, and be ready at 1970-01-31 `},
		{"job continue --status cancelled --spread 10m --dry-run", `2 would keep their delay, and be ready between 1970-01-02 .* and 1970-01-31 .*; the other 1 would become ready over 10m`},
		{"job restart --status cancelled --id-prefix now --dry-run", `all would be ready immediately`},
	} {
		d.shows(t, step[0], step[1])
	}
}
