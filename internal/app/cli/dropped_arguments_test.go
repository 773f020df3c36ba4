package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

func TestRepeatedFlags(t *testing.T) {
	d := newDesk(t)
	for args, rejected := range map[string]string{
		"job list --kind a --kind b":                  "--kind",
		"job cancel --kind a --kind=b":                "--kind",
		"job submit k --id a --id b":                  "--id",
		"job submit k --priority 1 --priority 2":      "--priority",
		"job submit k --once --once=false":            "--once",
		"job list --label a=1 --label b=2,a=3":        "--label a",
		"schedule set s --cron @daily --cron @hourly": "--cron",
		"--timeout 1s job list --timeout 2s":          "--timeout",
		"job list --kind a --kind a":                  "",
		"job list --label a=1 --label b=2":            "",
		"job submit k --limit-keys a --limit-keys b":  "",
		"job submit k --budget a=1 --budget b=2":      "",
		"job submit --id a -- --id":                   "",
	} {
		got := d.run(strings.Fields(args)...)
		if rejected == "" && got.code != cmdline.ExitOK {
			t.Errorf("%s: %+v", args, got)
		}
		if rejected != "" && (got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, rejected+" takes one value")) {
			t.Errorf("%s: got %+v, want a usage error about %s", args, got, rejected)
		}
	}
}

// Without a validator, cobra passes any arguments to a command, which may ignore them.
func TestEveryCommandRejectsSurplusArguments(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, child := range cmd.Commands() {
			walk(child)
		}
		if !cmd.HasParent() || strings.Contains(cmd.Use, "...") {
			return
		}
		// The usage line shows each argument that the command takes.
		takes := len(strings.Fields(cmd.Use)) - 1
		if cmd.ValidateArgs(strings.Fields(strings.Repeat("1 ", takes+1))) == nil {
			t.Errorf("%s accepts %d arguments", cmd.UseLine(), takes+1)
		}
	}
	walk(new(app).rootCommand())
}
