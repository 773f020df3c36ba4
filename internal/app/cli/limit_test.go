package cli

import (
	"regexp"
	"strings"
	"testing"
)

// shows runs a command and matches its output against a pattern. Runs of whitespace count as one
// space.
func (d *desk) shows(t *testing.T, command, pattern string) {
	t.Helper()
	got := d.run(strings.Fields(command)...)
	if text := got.stdout + got.stderr; !regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(text), " ")) {
		t.Errorf("%s does not show %q:\n%s", command, pattern, text)
	}
}

func TestLimitCommands(t *testing.T) {
	d := newDesk(t)
	const register = `process register --disposition rerunnable --input {"type":"external"} --limit-keys api,customer/a --id `
	for _, step := range [][2]string{
		{"limit list --output json", `^\[\]$`},
		{"limit set api --concurrency 5 --rate 600/min", `api 0 5 0 600/1m 0 - set by \S+@\S+ \(not verified\).* no job currently has the key api`},
		{"limit set api --concurrency 2", `api 0 2 0 600/1m `},
		{"limit set customer/ --concurrency 1", `use --each customer/`},
		{"limit set customer/ --each --concurrency 1", `customer/ \(each\) - 1 `},
		{register + "one", `limit keys api, customer/a`},
		{register + "two", `id two`},
		{"lease next --owner me", `one`},
		{"lease next --owner me", `nothing is ready`},
		{"limit list", `api 1 2 1 600/1m 0 - .* customer/ \(each\) .* customer/a 1 1 - - 1 \d+s`},
		{"queue pause external --reason down", `kind/external 1 - - - 1 .*paused by .*: down$`},
		{"queue", `external 0 1 1 0 - 1 kind/external was paused by .* ago: down`},
		{"process get two", `throttled by customer/a, kind/external`},
		{"process list", `limit customer/a`},
		{"queue resume external", `no limit, no pause$`},
		{"limit pause customer/", `\(each\) .* paused by`},
		{"limit resume customer/a", `paused by .* inherited from a prefix`},
		{"limit pause customer/*", `do not support wildcards`},
		{"limit set customer/b --rate 5/s", `customer/b 0 1 0 5/1s`},
		{"process update two --limit-keys api", `limit keys api$`},
		{"lease next --owner me", `two`},
		{"limit set api --rate none", `api 2 2 - - `},
		{"limit remove api", `api 2 - - - 0 - no limit, no pause$`},
		{"limit remove apl", `nothing was changed: apl has no limit of its own`},
		{"limit remove apl --output json", `"level":"WARN","msg":"nothing was changed: apl .*\}$`},
		{"queue resume extrenal", `nothing was changed: kind/extrenal has no pause of its own`},
		{"limit list kind/", `kind/external 2 `},
		{"limit set api --rate 600", `--rate.*600/1m`},
		{"limit set api --concurrency -1", `--concurrency.*or none`},
		{"limit set kind/ --each --unfinished 2 --bytes 1MiB", `UNFINISHED BYTES NOTE kind/ \(each\) .* -/2 -/1MiB set by`},
		{register + "three", `"kind/external" would have 3 unfinished jobs, and its share is 2.* limit list`},
		{"limit set kind/external --concurrency 9", ` 2/2 1KiB/1MiB `},
		{"limit set kind/ --each --bytes 1500", ` -/2 -/1.5KiB `},
		{"limit set kind/external --unfinished none", `kind/external 2 9 .* 2/none 1KiB/1.5KiB `},
		{register + "three", `bytes in unfinished jobs, and its share is 1500`},
		{"limit set api --unfinished 0", `--unfinished.*at least 1, or none`},
		{"limit set api --bytes 1GB", `--bytes.*write 1GiB`},
	} {
		d.shows(t, step[0], step[1])
	}
}

func TestProcessUpdate_LimitKeysKeepAJobHeld(t *testing.T) {
	d := newDesk(t)
	d.must("limit", "pause", "holdfast:hold")
	d.must("job", "submit", "pay", "--id", "j", "--limit-keys", "old,holdfast:hold")
	for _, step := range [][2]string{
		{"process update j --limit-keys new --priority 1", `limit keys new, holdfast:hold`},
		{"process update j --limit-keys=", `limit keys holdfast:hold`},
		{"lease next --owner me", `nothing is ready`},
		{"job release --held j", `id j`},
		{"process update j --limit-keys new", `limit keys new$`},
	} {
		d.shows(t, step[0], step[1])
	}
}
