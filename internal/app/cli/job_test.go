package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobcmd"
)

// TestSharedCommands_GiveSameResults runs each shared command under both nouns, on two equal
// registries. The in-memory registry cannot stream, so await is compared by its error.
func TestSharedCommands_GiveSameResults(t *testing.T) {
	for args, code := range map[string]int{
		"get failed": cmdline.ExitOK, "get missing": cmdline.ExitError, "list --status any": cmdline.ExitOK, "list --status canceled": cmdline.ExitOK, "await failed": cmdline.ExitError,
		"history failed": cmdline.ExitOK, "tree failed": cmdline.ExitOK, "cancel ready --tree --force --wait": cmdline.ExitOK, "cancel ready --reason late": cmdline.ExitOK, "continue failed": cmdline.ExitOK,
		"continue --kind email --dry-run": cmdline.ExitOK, "restart failed": cmdline.ExitOK, "retry failed": cmdline.ExitOK, "release ready": cmdline.ExitOK,
	} {
		t.Run(args, func(t *testing.T) {
			run := func(noun string) outcome {
				d := newDesk(t)
				d.work("ready", "email")
				d.work("failed", "email")
				d.must("process", "complete", "failed", "--result", `{"type":"failure","class":"execution","code":"c","message":"m"}`)
				return d.run(strings.Fields(noun + " " + args + " --output json")...)
			}
			if job, process := run("job"), run("process"); job != process || job.code != code {
				t.Errorf("want exit code %d from both:\n    job %+v\nprocess %+v", code, job, process)
			}
		})
	}
}

func TestSharedCommands_UseTheirNoun(t *testing.T) {
	for n, other := range map[cmdline.Subject]cmdline.Subject{cmdline.JobSubject: cmdline.ProcessSubject, cmdline.ProcessSubject: cmdline.JobSubject} {
		t.Run(n.Name, func(t *testing.T) {
			d := newDesk(t)
			// Event types such as process.cancel_requested are not prose.
			wrong := regexp.MustCompile(`\{jobs?\}|\b(` + other.Name + `|` + other.Plural + `)\b(\W\W|[^.\w])`)
			for _, cmd := range jobcmd.Shared(nil, nil, n) {
				help := d.must(n.Name, cmd.Name(), "--help")
				if found := wrong.FindString(help); found != "" || !strings.Contains(help, "Examples:\n  holdfast "+n.Name+" "+cmd.Name()) {
					t.Errorf("the help of %s has %q, or no example:\n%s", cmd.Name(), found, help)
				}
			}
			for args, want := range map[string]string{
				"get": n.Name + " id", "cancel": n.Name + " id", "get missing": "holdfast " + n.Name + " list --status any",
				"list": "no " + n.Plural + " match",
			} {
				if got := d.run(strings.Fields(n.Name + " " + args)...); !strings.Contains(got.stdout+got.stderr, want) {
					t.Errorf("%s: want %q in %+v", args, want, got)
				}
			}
		})
	}
}
