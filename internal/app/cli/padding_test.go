package cli

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

func paddingWarning(where, name string) string {
	return fmt.Sprintf("holdfast: warning: %s: %q begins or ends with white space, which is not trimmed\n", where, name)
}

func TestPadding_CommandLine(t *testing.T) {
	const register = "process register --id p --disposition rerunnable "
	for command, where := range map[string]string{
		"job submit NAME":                                                            "kind",
		"job submit k --on-failure NAME":                                             "--on-failure",
		"job submit k --unique NAME":                                                 "--unique",
		"job submit k --unique-until-started NAME":                                   "--unique-until-started",
		"job submit k --debounce NAME --debounce-period 1s":                          "--debounce",
		"job submit k --serial NAME":                                                 "--serial",
		"job list --key NAME":                                                        "--key",
		"schedule set s --cron @daily --kind NAME":                                   "--kind",
		"schedule set s --cron @daily --kind k --on-failure NAME":                    "--on-failure",
		"limit set NAME --concurrency 1":                                             "key",
		"limit pause NAME":                                                           "key",
		"queue pause NAME":                                                           "kind",
		"lease next --owner me --kind NAME --kind k":                                 "--kind",
		register + `--input {"type":"external"} --serial NAME`:                       "--serial",
		register + `--env-ref e --input {"type":"engine","kind":QUOTED,"payload":1}`: "kind in --input",
	} {
		for name, warns := range map[string]bool{"a ": true, " a": true, "\u00a0a": true, "a\u202f": true, "a b": false} {
			args := strings.Fields(command)
			for i := range args {
				args[i] = strings.NewReplacer("NAME", name, "QUOTED", fmt.Sprintf("%q", name)).Replace(args[i])
			}
			want := ""
			if warns {
				want = paddingWarning(where, name)
			}
			if got := newDesk(t).run(args...); got.code != cmdline.ExitOK || got.stderr != want {
				t.Errorf("%q: got %+v, want the stderr %q", args, got, want)
			}
			newDesk(t).must(append(args, "--output", "json", "--log-format", "json")...)
		}
	}
}

func TestPadding_JobsFile(t *testing.T) {
	const file = `{"id":"1"}

{"id":"3","kind":"a ","on_failure":"b "}
{"id":"4","kind":"a ","unique":{"key":"c "}}
{"id":"5","debounce":{"key":"d ","period_ms":1}}
{"id":"6","serial":{"key":"e "},"limit_keys":["ok","f "]}`
	want := outcome{stdout: "1\n3\n4\n5\n6\n", stderr: paddingWarning("kind", " default") +
		paddingWarning("stdin:3", "a ") + paddingWarning("stdin:3", "b ") + paddingWarning("stdin:4", "c ") +
		paddingWarning("stdin:5", "d ") + paddingWarning("stdin:6", "e ") + paddingWarning("stdin:6", "f ")}
	d := newDesk(t)
	got := d.runWith(file, "job", "submit", " default", "--jobs", "-")
	lines := strings.Lines(got.stderr)
	got.stderr = ""
	for line := range lines {
		if strings.Contains(line, "warning") { // a slow run also reports its progress
			got.stderr += line
		}
	}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if job, err := d.GetProcess(t.Context(), "3"); err != nil || job.Identity.Kind != "a " {
		t.Errorf("the kind was not kept: %+v, %v", job, err)
	}
}

func TestPadding_WarningsAreBounded(t *testing.T) {
	var file strings.Builder
	for i := range 100 {
		fmt.Fprintf(&file, "{\"kind\":\"%d \"}\n", i)
	}
	got := newDesk(t).runWith(file.String(), "job", "submit", "--jobs", "-")
	if got.code != cmdline.ExitOK || strings.Count(got.stderr, "warning") != 11 || strings.Count(got.stderr, "are not listed") != 1 {
		t.Errorf("got %+v, want ten warnings, and one for the rest", got)
	}
}

func TestPadding_WorkerKeepsItsLogFormat(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for format, want := range map[string]string{"text": paddingWarning("kind", "a "), "json": `"msg":"kind: \"a \" begins`} {
		d := newDesk(t)
		d.ctx = ctx
		got := d.run("worker", "run", "a ", "--log-format", format, "--log-level", "warn", "--", os.Args[0])
		if !strings.Contains(got.stderr, want) {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
}

func TestPadding_ShowsTheTabInARejectedKey(t *testing.T) {
	got := newDesk(t).run("job", "submit", "k", "--serial", "a\t")
	if got.code != cmdline.ExitUsage || !strings.HasPrefix(got.stderr, paddingWarning("--serial", "a\t")) {
		t.Errorf("got %+v", got)
	}
}
