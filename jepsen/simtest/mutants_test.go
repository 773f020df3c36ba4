//go:build slow && !race

package simtest

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// mutant is Holdfast without one of its workarounds for hashicorp/raft.
type mutant struct {
	name string
	// edits disable the workaround if removed(name) is true.
	edits []variant.Edit
	// fault provokes Raft's bug, and symptom matches the violation that it must cause.
	fault, symptom string
}

const lostWrites = "two leaders|committed entries are lost|has lost writes|replicas differ|not true that"

var mutants = []mutant{
	{
		name: "raft-695", fault: "late-votes", symptom: "two leaders",
		edits: []variant.Edit{{
			File: "cluster/raft_heartbeats.go",
			Old:  "SetHeartbeatHandler(func(raft.RPC)) {",
			New:  `SetHeartbeatHandler(handle func(raft.RPC)) { if removed("raft-695") { w.Transport.SetHeartbeatHandler(handle); return }`,
		}},
	},
	{
		name: "raft-661", fault: "half-vote", symptom: lostWrites,
		edits: []variant.Edit{
			{File: "cluster/internal/raftfix/stable_store.go", Old: `KeyVoteCandidate) && value != nil {`, New: `KeyVoteCandidate) && value != nil && !removed("raft-661") {`},
			{File: "cluster/internal/raftfix/stable_store.go", Old: `(key, KeyVoteCandidate) {`, New: `(key, KeyVoteCandidate) && !removed("raft-661") {`},
			{File: "cluster/internal/raftfix/stable_store.go", Old: `(key, KeyVoteTerm) {`, New: `(key, KeyVoteTerm) && !removed("raft-661") {`},
		},
	},
	{
		name: "commit-index", fault: "stale-entry", symptom: lostWrites,
		edits: []variant.Edit{{
			File: "cluster/raft_transport.go",
			Old:  "args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.PrevLogEntry+uint64(len(args.Entries)))",
			New:  `if !removed("commit-index") { args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.PrevLogEntry+uint64(len(args.Entries))) }`,
		}},
	},
	{
		name: "silent-leader", fault: "failover", symptom: "does not vote",
		edits: []variant.Edit{{
			File: "cluster/election.go",
			Old:  "withoutSilentLeader(request any) any {",
			New:  `withoutSilentLeader(request any) any { if removed("silent-leader") { return request }`,
		}},
	},
	{
		name: "snapshot-rewrite", fault: "idle-snapshot", symptom: "rewrites its snapshot",
		edits: []variant.Edit{{
			File: "cluster/config.go",
			Old:  "rc.SnapshotInterval = never",
			New:  `rc.SnapshotInterval = never; if removed("snapshot-rewrite") { rc.SnapshotInterval, rc.SnapshotThreshold = c.SnapshotInterval, c.SnapshotEntries }`,
		}},
	},
	{
		name: "raft-612", fault: "disk-error", symptom: "a follower does not catch up",
		edits: []variant.Edit{{
			File: "cluster/raft_transport.go",
			Old:  "AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {",
			New: `AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
				if removed("raft-612") { return w.Transport.AppendEntriesPipeline(id, target) }`,
		}},
	},
	{
		name: "raft-503", fault: "disk-stall", symptom: "no write succeeds",
		edits: []variant.Edit{{File: "cluster/watchdog.go", Old: "write != 0 && hangs > limit {", New: `write != 0 && hangs > limit && !removed("raft-503") {`}},
	},
	{
		name: "raft-696", fault: "stuck-transfer", symptom: "no write succeeds",
		edits: []variant.Edit{
			{File: "cluster/alarm_store.go", Old: "raiseFatal(watchdog string, err error) {", New: `raiseFatal(watchdog string, err error) { if removed("raft-696") && watchdog != watchdogAppend { return }`},
		},
	},
	{
		name: "raft-697", fault: "old-snapshot", symptom: "the same snapshot again and again|panic: log not found",
		edits: []variant.Edit{
			{File: "cluster/internal/raftfix/snapshot_log.go", Old: "log *raft.Log) error {", New: `log *raft.Log) error { if removed("raft-697") { return l.LogStore.GetLog(index, log) }`},
			{File: "cluster/raft_heartbeats.go", Old: "if log.Intercept(", New: `if !removed("raft-697") && log.Intercept(`},
		},
	},
}

var mutantTimeFlag = flag.Duration("simulation.mutant-time", 30*time.Minute, "simulated time in which each mutant must be caught")

// TestRun_CatchesMutants builds this test once with all mutants, and enables one in each run.
func TestRun_CatchesMutants(t *testing.T) {
	binary := buildMutants(t)
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			run := exec.CommandContext(t.Context(), binary, "-test.run=^TestRun$", "-simulation.faults="+m.fault,
				fmt.Sprint("-simulation.seed=", *seedFlag), fmt.Sprint("-simulation.duration=", *mutantTimeFlag))
			run.Env = append(os.Environ(), "REMOVED_WORKAROUND="+m.name, "TMPDIR="+t.TempDir())
			output, err := run.CombinedOutput()
			found := regexp.MustCompile(`(?m)^.*(VIOLATION|panic):.*$`).Find(output)
			if err == nil || !regexp.MustCompile(m.symptom).Match(found) {
				t.Fatalf("want a violation that matches %q, got:\n%s", m.symptom, output)
			}
			t.Logf("%s", found)
		})
	}
}

func buildMutants(t *testing.T) (binary string) {
	var edits []variant.Edit
	for _, m := range mutants {
		for _, edit := range m.edits {
			dir := path.Dir(edit.File)
			toggle := variant.Edit{File: dir + "/removed.go", New: "package " + path.Base(dir) + `
				import "os"
				func removed(name string) bool { return os.Getenv("REMOVED_WORKAROUND") == name }`}
			if !slices.Contains(edits, toggle) {
				edits = append(edits, toggle)
			}
			edits = append(edits, edit)
		}
	}
	dir := t.TempDir()
	overlay, err := variant.Overlay(filepath.Join(dir, "overlay"), edits)
	if err != nil {
		t.Fatal(err)
	}
	binary = filepath.Join(dir, "mutants.test")
	if output, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=slow", "-vet=off", "-o", binary, overlay, ".").CombinedOutput(); err != nil {
		t.Fatalf("build the mutants: %v\n%s", err, output)
	}
	return binary
}
