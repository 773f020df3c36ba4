package cli

import (
	"regexp"
	"strings"
	"testing"
)

// TestJobAndProcessGiveTheSameResults runs each shared command under both nouns, on two equal
// registries. The in-memory registry cannot stream, so await is compared by its error.
func TestJobAndProcessGiveTheSameResults(t *testing.T) {
	for args, code := range map[string]int{
		"get failed": exitOK, "get missing": exitError, "list --status any": exitOK, "list --status canceled": exitOK, "await failed": exitError,
		"history failed": exitOK, "tree failed": exitOK, "cancel ready --tree --force --wait": exitOK, "cancel ready --reason late": exitOK, "continue failed": exitOK,
		"continue --kind email --dry-run": exitOK, "restart failed": exitOK, "retry failed": exitOK, "release ready": exitOK,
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

func TestSharedCommandsUseTheNounTheyWereCalledUnder(t *testing.T) {
	for n, other := range map[subject]subject{jobSubject: processSubject, processSubject: jobSubject} {
		t.Run(n.name, func(t *testing.T) {
			d := newDesk(t)
			// Event types such as process.cancel_requested are not prose.
			wrong := regexp.MustCompile(`\{jobs?\}|\b(` + other.name + `|` + other.plural + `)\b(\W\W|[^.\w])`)
			for _, cmd := range (&app{}).sharedCommands(n) {
				help := d.must(n.name, cmd.Name(), "--help")
				if found := wrong.FindString(help); found != "" || !strings.Contains(help, "Examples:\n  holdfast "+n.name+" "+cmd.Name()) {
					t.Errorf("the help of %s has %q, or no example:\n%s", cmd.Name(), found, help)
				}
			}
			for args, want := range map[string]string{
				"get": n.name + " id", "cancel": n.name + " id", "get missing": "holdfast " + n.name + " list --status any",
				"list": "no " + n.plural + " match",
			} {
				if got := d.run(strings.Fields(n.name + " " + args)...); !strings.Contains(got.stdout+got.stderr, want) {
					t.Errorf("%s: want %q in %+v", args, want, got)
				}
			}
		})
	}
}
