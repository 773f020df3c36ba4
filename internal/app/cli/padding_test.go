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
			got := newDesk(t).run(append(args, "--output", "json")...)
			if got.code != cmdline.ExitOK || strings.Contains(got.stderr, `"level":"WARN"`) != warns {
				t.Errorf("%q with --output json: got %+v", args, got)
			}
		}
	}
}

func TestPadding_SubmitIsRejected(t *testing.T) {
	d := newDesk(t)
	for _, name := range []string{"a ", " a", "\u00a0a", "a\u202f"} {
		want := fmt.Sprintf("%q begins or ends with white space", name)
		for _, args := range [][]string{
			{name}, {"k", "--on-failure", name}, {"k", "--unique", name}, {"k", "--unique-until-started", name},
			{"k", "--debounce", name, "--debounce-period", "1s"}, {"k", "--serial", name}, {name, "--jobs", "-"},
		} {
			got := d.runWith("{}", append([]string{"job", "submit"}, args...)...)
			if got.code != cmdline.ExitUsage || strings.Count(got.stderr, want) != 1 {
				t.Errorf("%q: got %+v", args, got)
			}
		}
		for _, line := range []string{`{"kind":%q}`, `{"on_failure":%q}`, `{"unique":{"key":%q}}`, `{"limit_keys":["ok",%q]}`} {
			got := d.runWith("{}\n"+fmt.Sprintf(line, name), "job", "submit", "k", "--jobs", "-")
			if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "stdin:2: the kind or key "+want) {
				t.Errorf("%s: got %+v", line, got)
			}
		}
	}
	d.unfinished("")
	d.must("job", "submit", "a b", "--serial", "a b")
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
	if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, `"a\t" begins or ends with white space`) {
		t.Errorf("got %+v", got)
	}
}
