package cli

import (
	"testing"
)

func TestRepairCommands(t *testing.T) {
	d := newDesk(t)
	for _, id := range []string{"a", "b", "c", "d", "e"} {
		d.must("process", "register", "--id", id, "--disposition", "rerunnable", "--input", `{"type":"external"}`, "--event-type", "work.step")
		d.must("event", "append", id, "--type", "work.step", "--payload", `{"name":"pay","value":1}`)
		d.must("process", "complete", id, "--result", `{"type":"failure","class":"execution","code":"down","message":"away"}`)
	}
	for _, step := range [][2]string{
		{"bulk list --output json", `^\[\]$`},
		{"process continue a --dry-run", `a would keep pay it would be ready immediately discards nothing `},
		{"process restart a --dry-run", `start from the beginning; discard pay it `},
		{"process continue a --from pya", `Recorded steps: \["pay"\]`},
		{"process continue a --reason back", `status unfinished .*\(this generation\) .* past generation failed down at .*continued by .*: back`},
		{"process continue a", `it has not finished`},
		{"event list a --earlier", `process.failed`},
		{"process retry e", `repeat the finished step "pay" .*job continue e.* --again`},
		{"process retry e --again", `id e-retry-r`},
		{"process continue", `process id`},
		{"process continue a --kind external", `either an ID or filters`},
		{"process continue --kind= --status failed", `--kind is empty`},
		{"process continue --ended-within=-2h --status failed", `--ended-within`},
		{"process cancel --status running", `the filter is empty`},
		{"process cancel a --dry-run", `either an ID or filters`},
		{"process continue --code down --dry-run", `3 of 4 continued, 1 rejected \(retried\) .* 4 external: down`},
		{"process continue --code down --spread 1h --reason back", `started bulk operation 1;`},
		{"bulk pause 1 --reason again", `^1 of 4 continued by .*: back state paused by .*: again filter code down, spread over 1h`},
		{"bulk remove 1", `bulk operation 1 is paused`},
		{"bulk resume 1", `state running`},
		{"bulk stop 1", `state stopped`},
		{"process restart --status failed", `bulk operation 2`},
		{"bulk show 2 --wait", `^2 of 3 restarted, 1 rejected .* state done`},
		{"bulk refusals 2", `e retried e-retry-r\w+$`},
		{"process update a --after 1h", `not before`},
		{"process release --kind external", `bulk operation 3`},
		{"process cancel --kind external", `bulk operation 4`},
		{"bulk remove 1", `deleted`},
		{"bulk show 1", `unknown bulk operation 1 .* bulk list`},
		{"bulk list", `4 done 5 of 5 asked to cancel .* 3 done 1 of 1 released .* 2 done`},
		{"process list", `no processes match`},
		{"job submit mail 17 --id m", `m`},
		{"job cancel m", `m`},
		{"job continue m --dry-run", `m would keep no recorded step it `},
		{"job continue m", ` input 17 `},
	} {
		d.shows(t, step[0], step[1])
	}
}
