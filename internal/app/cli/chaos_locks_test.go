//go:build unix && slow

package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// buildShards builds the shard example. To plant a bug, it replaces one piece of its source.
func buildShards(t *testing.T, correct, planted string) string {
	t.Helper()
	source, err := os.ReadFile("../../../examples/shards/main.go")
	if err != nil || !strings.Contains(string(source), correct) {
		t.Fatalf("the example lacks %q: %v", correct, err)
	}
	program := filepath.Join(t.TempDir(), "shards")
	if err := os.WriteFile(program+".go", []byte(strings.Replace(string(source), correct, planted, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	if output, err := exec.Command("go", "build", "-o", program, program+".go").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return program
}

func wantInReport(t *testing.T, page string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(page, want) {
			t.Errorf("the report does not say %q", want)
		}
	}
}

func TestBreakLocks_PassesTheShardExample(t *testing.T) {
	t.Parallel()
	page := wantFaults(t, nil, "--locks", "--time", "25s", "--outage", "3s", "--", buildShards(t, "", ""), "--ttl", "3s")
	wantInReport(t, page, "locks/shards/11 held by worker", ` broken"`)
}

func TestBreakLocks_StoreThatIgnoresTheToken(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "writes")
	writes, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer writes.Close()
	store := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(writes, r.FormValue("lock"), r.FormValue("fencing_token"))
	}))
	defer store.Close()
	const check = `awk '$2 < last[$1] { print "stale write to", $1; exit 1 } { last[$1] = $2 }' "$WRITES"`
	page := wantFaults(t, []string{"invariant"}, "--locks", "--time", "1s", "--env", "WRITES="+path, "--submit", `true >"$WRITES"`, "--check", check,
		"--", buildShards(t, "", ""), "--ttl", "3s", "--store", store.URL)
	wantInReport(t, page, "stale write to locks/shards/", "Faults of that round", "fault-free baseline: passed")
}

func TestBreakLocks_WorkThatContinuesAfterTheLoss(t *testing.T) {
	t.Parallel()
	// The work stops when the shard is handed over, but not when its lock is lost.
	shards := buildShards(t, `log.Printf("stopped %s", shard)`, `if lease.Err() != nil { go func() { for { poll(shard, lease.Fence().FencingToken) } }() }`)
	wantFaults(t, []string{"went-on"}, "--locks", "--time", "1s", "--", shards, "--ttl", "3s")
}

func TestBreakLocks_CandidateThatNeverCampaignsAgain(t *testing.T) {
	t.Parallel()
	shards := buildShards(t, `log.Printf("not a member: %v", err)`, "if member != nil { <-ctx.Done() }")
	wantFaults(t, []string{"fewer-locks", "hangs"}, "--locks", "--time", "1s", "--patience", "1s", "--", shards, "--ttl", "3s")
}

func TestBreakLocks_PassesLeaseHold(t *testing.T) {
	t.Parallel()
	page := wantFaults(t, nil, "--locks", "--time", "1s", "--", binary, "lease", "hold", "locks/leader", "--register", "--wait", "--ttl", "3s", "--", "sleep", "1000")
	wantInReport(t, page, "locks/leader held by worker", "no worker wrote to $HOLDFAST_EFFECTS")
}

// The program outlasts the first baseline, but not a round with faults.
func TestBreakLocks_PassesAProgramThatFinishesItsWork(t *testing.T) {
	t.Parallel()
	python, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
	if err != nil {
		prereqtest.Missing(t, "python3 is not installed")
	}
	page := wantFaults(t, nil, "--locks", "--time", "1s", "--patience", "1s", "--", string(python), "testdata/candidate.py", "finite")
	wantInReport(t, page, "at times no lock was held in the baseline")
}

func TestBreak_CheckWithJobs(t *testing.T) {
	t.Parallel()
	shop := filepath.Join(t.TempDir(), "worker")
	if output, err := exec.Command("go", "build", "-o", shop, "../../../examples/worker").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	page := wantFaults(t, []string{"invariant"}, "--time", "1s", "--faults", "kill-worker", "--jobs", shopJobs, "--check", "holdfast job list; exit 1",
		"--", "sh", "-c", `holdfast lease hold gpus --slots 3 -- true; holdfast lease hold once-$$ --register -- true; exec "$0" --shop`, shop)
	wantInReport(t, page, "Output of --check after round 1", "also in the baseline")
	if strings.Contains(page, "<td>gpus/slot-0") || strings.Contains(page, "<td>once-") {
		t.Error("locks or slots are checked as jobs")
	}
}
