package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

// hour is one hour in milliseconds.
const hour = 3_600_000

// pruneDesk has three processes that finished an hour apart, and one running process. Its clock is
// ten hours after the first one finished.
func pruneDesk(t *testing.T) *desk {
	d := newDesk(t)
	d.nowMs = 100 * hour
	d.register("runs")
	for i, output := range []string{
		`{"type":"success","value":1}`, `{"type":"failure","class":"execution","code":"c","message":"m"}`, `{"type":"cancelled","message":"m"}`,
	} {
		id := fmt.Sprintf("ended-%d", i)
		d.register(id)
		d.must("process", "complete", id, "--result", output)
		d.nowMs += hour
	}
	d.nowMs = 110 * hour
	return d
}

func (d *desk) remain(want string) {
	d.t.Helper()
	var ids []string
	for _, record := range decode[[]registry.ProcessRecord](d.t, d.must("process", "list", "--status", "any", "--output", "json")) {
		ids = append(ids, record.ID)
	}
	if got := strings.Join(ids, " "); got != want {
		d.t.Errorf("there remain %q, want %q", got, want)
	}
}

func TestProcessPrune_ReportsSparedJobs(t *testing.T) {
	d := newDesk(t)
	d.job("parent")
	d.child("parent", "result", nil)
	d.succeed("result")
	d.nowMs += hour
	d.sees("process prune --older-than 1m --yes", "deleted processes 0", "spared jobs 1", "cancel and prune those too")
	d.remain("parent result")
}

func TestProcessPrune(t *testing.T) {
	t.Run("it counts on the cluster's clock, which no call has moved for hours", func(t *testing.T) {
		d := pruneDesk(t)
		// The second one finished exactly nine hours ago, so it is not older than the cutoff.
		text := d.must("process", "prune", "--older-than", "9h", "--yes", "--output", "json")
		if text != `{"pruned_processes":1,"pruned_events":1}`+"\n" {
			t.Errorf("report %q", text)
		}
		d.remain("ended-1 ended-2 runs")
		d.nowMs++
		d.must("process", "prune", "--older-than", "9h", "--yes")
		d.remain("ended-2 runs")
	})
	t.Run("it says what it will delete, asks, and reports", func(t *testing.T) {
		d := pruneDesk(t)
		got := d.runWith("yes\n", "process", "prune", "--older-than", "8h30m")
		if got.code != cmdline.ExitOK || !strings.Contains(got.stderr, "before 1970-01-05 05:30:00.000 UTC") || !strings.Contains(got.stderr, "currently 2 processes") {
			t.Errorf("exit code %d, asked %q", got.code, got.stderr)
		}
		if !strings.Contains(got.stdout, "deleted processes    2\n") || !strings.Contains(got.stdout, "deleted events       2\n") {
			t.Errorf("reported %q", got.stdout)
		}
		d.remain("ended-2 runs")
	})
	t.Run("any answer but yes deletes nothing", func(t *testing.T) {
		d := pruneDesk(t)
		for _, answer := range []string{"", "\n", "y\n", "no\n", "yes please\n"} {
			got := d.runWith(answer, "process", "prune", "--older-than", "1h")
			if got.code != cmdline.ExitError || got.stdout != "" || !strings.Contains(got.stderr, "nothing was deleted") {
				t.Errorf("%q: exit code %d, stdout %q, stderr %q", answer, got.code, got.stdout, got.stderr)
			}
		}
		d.remain("ended-0 ended-1 ended-2 runs")
	})
	t.Run("it takes the filters of a list, and none that is empty", func(t *testing.T) {
		d := pruneDesk(t)
		got := d.runWith("yes\n", "process", "prune", "--older-than", "1h", "--status", "failed")
		if got.code != cmdline.ExitOK || !strings.Contains(got.stderr, "every matching finished process") || !strings.Contains(got.stderr, "currently 1 process.") {
			t.Errorf("exit code %d, asked %q", got.code, got.stderr)
		}
		d.remain("ended-0 ended-2 runs")
		for _, wrong := range []string{"--kind=", "--id-prefix=", "--status=running", "--status=none", "--ended-within=0s"} {
			if got := d.run("process", "prune", "--older-than", "1h", "--yes", wrong); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, strings.Split(wrong, "=")[0]) {
				t.Errorf("%s: exit code %d, stderr %q", wrong, got.code, got.stderr)
			}
		}
		d.remain("ended-0 ended-2 runs")
		d.must("process", "prune", "--older-than", "1h", "--yes", "--id-prefix", "ended-2")
		d.remain("ended-0 runs")
	})
	t.Run("with nobody to ask it is wrong usage", func(t *testing.T) {
		d := pruneDesk(t)
		d.unattended = true
		got := d.runWith("yes\n", "process", "prune", "--older-than", "1h")
		if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "--yes") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
		d.remain("ended-0 ended-1 ended-2 runs")
		d.must("process", "prune", "--older-than", "1h", "--yes")
		d.remain("runs")
	})
	t.Run("more than the clock has run deletes nothing, and no time at all everything that ended", func(t *testing.T) {
		d := pruneDesk(t)
		d.must("process", "prune", "--older-than", "2000h", "--yes")
		d.remain("ended-0 ended-1 ended-2 runs")
		d.must("process", "prune", "--older-than", "0s", "--yes")
		d.remain("runs")
	})
	t.Run("a large number is not counted out", func(t *testing.T) {
		d := newDesk(t)
		d.nowMs = hour
		for i := range 1001 {
			id := fmt.Sprint("p", i)
			input := registry.ProcessInput{Kind: registry.InputExternal}
			if _, err := d.RegisterProcess(t.Context(), registry.ProcessRegistration{ID: id, Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.Rerunnable}); err != nil {
				t.Fatal(err)
			}
			if _, err := d.CompleteProcess(t.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, nil); err != nil {
				t.Fatal(err)
			}
		}
		d.nowMs += hour
		if got := d.runWith("no\n", "process", "prune", "--older-than", "1m"); !strings.Contains(got.stderr, "at least 1000 processes") {
			t.Errorf("asked %q", got.stderr)
		}
	})
}

func TestRetentionCommands(t *testing.T) {
	d := pruneDesk(t)
	if got := d.must("retention", "list"); !strings.Contains(got, "no retention rules") {
		t.Errorf("without rules: %s", got)
	}
	got := d.must("retention", "set", "--completed", "9h30m", "--failed", "720h")
	for _, want := range []string{"completed  deleted after 9h30m0s", "failed     deleted after 720h0m0s", "to delete  1;", "cleanup    runs every minute", "runs again"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
	d.must("retention", "set", "--kind", "email", "--failed", "1h")
	if got := d.must("retention", "list", "--output", "json"); got != `[{"completed_ms":34200000,"failed_ms":2592000000},{"kind":"email","failed_ms":3600000}]`+"\n" {
		t.Errorf("the rules are %s", got)
	}
	d.status.Members = []registry.MemberStatus{{}, {NodeStatus: registry.NodeStatus{RetentionWaitMs: 540_000}}}
	for _, args := range [][]string{{"retention", "list"}, {"retention", "set", "--kind", "email", "--failed", "1h"}} {
		if got := d.must(args...); !strings.Contains(got, "begins in 9m0s") {
			t.Errorf("under a new leader, %q prints\n%s", args, got)
		}
	}
	d.nowMs += 60_000
	d.remain("ended-1 ended-2 runs")
	d.must("retention", "remove")
	d.must("retention", "remove", "--kind", "email")
	d.nowMs += 1000 * hour
	d.remain("ended-1 ended-2 runs")
	for _, wrong := range [][]string{{"set"}, {"set", "--failed", "1s"}, {"set", "--failed=-1h"}, {"set", "--failed", "1h", "--kind="}, {"remove", "--kind="}} {
		if got := d.run(append([]string{"retention"}, wrong...)...); got.code == cmdline.ExitOK {
			t.Errorf("%q was done", wrong)
		}
	}
}
