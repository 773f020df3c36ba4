package simulate

import (
	"path"
	"regexp"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// mutant is Holdfast with one bug, mostly a missing workaround for hashicorp/raft.
type mutant struct {
	name string
	// edits add the bug if removed(name) is true.
	edits []variant.Edit
	// fault, if any, provokes the bug, and symptom matches the violation that the bug must cause.
	fault, symptom string
}

const lostWrites = "two leaders|committed entries are lost|has lost writes|replicas differ|not durable on a quorum|misses a write|not true that"

var mutants = slices.Concat(workaroundMutants, publishedMutants, lockMutants)

var workaroundMutants = []mutant{
	{
		name: "raft-695", fault: "late-votes", symptom: "two leaders",
		edits: []variant.Edit{{
			File: "cluster/raft_heartbeats.go",
			Old:  "SetHeartbeatHandler(func(raft.RPC)) {",
			New:  `SetHeartbeatHandler(handle func(raft.RPC)) { if removed("raft-695") { w.Transport.SetHeartbeatHandler(handle); return }`,
		}},
	},
	{
		name: "raft-661", fault: "half-vote", symptom: "whose log is behind its own|" + lostWrites,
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
		name: "unsynced-leader", fault: "slow-disk", symptom: lostWrites,
		edits: []variant.Edit{{
			File: "cluster/raft_transport.go",
			Old:  "if w.log.awaitStored(",
			New:  `if !removed("unsynced-leader") && w.log.awaitStored(`,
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
		name: "lone-follower", fault: "refused-leader", symptom: "although a majority hears",
		edits: []variant.Edit{{
			File: "cluster/election_poll.go",
			Old:  "for pending := len(voters);",
			New:  `if removed("lone-follower") { missing = 0 }; for pending := len(voters);`,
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
		edits: []variant.Edit{
			{
				File: "cluster/raft_transport.go",
				Old:  "AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {",
				New: `AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
					if removed("raft-612") {
						pipeline, err := w.Transport.AppendEntriesPipeline(id, target)
						return storedPipeline{pipeline, w}, err
					}`,
			},
			// A plain pipeline would add the bug of unsynced-leader too, whose symptom ends half of the runs.
			{File: "cluster/stored_pipeline.go", New: `package cluster
				import "github.com/hashicorp/raft"
				type storedPipeline struct {
					raft.AppendPipeline
					transport *watchedTransport
				}
				func (p storedPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
					if sent := len(args.Entries); sent > 0 {
						if err := p.transport.log.awaitStored(args.Entries[sent-1].Index); err != nil { return nil, err }
					}
					return p.AppendPipeline.AppendEntries(args, resp)
				}`},
		},
	},
	{
		name: "raft-503", fault: "disk-stall", symptom: "no write succeeds for .*(is stalled|broken-disk)",
		edits: []variant.Edit{{File: "cluster/watchdog.go", Old: "write != 0 && hangs > limit {", New: `write != 0 && hangs > limit && !removed("raft-503") {`}},
	},
	{
		name: "raft-696", fault: "stuck-transfer", symptom: "no write succeeds",
		edits: []variant.Edit{
			{File: "cluster/alarm_store.go", Old: "raiseFatal(watchdog string, err error) {", New: `raiseFatal(watchdog string, err error) { if removed("raft-696") && bytes.HasPrefix([]byte(err.Error()), []byte("raft has rejected")) { return }`},
		},
	},
	{
		name: "raft-697", fault: "old-snapshot", symptom: "the same snapshot again and again|older than its state|panic: log not found",
		edits: []variant.Edit{
			{File: "cluster/internal/raftfix/snapshot_log.go", Old: "log *raft.Log) error {", New: `log *raft.Log) error { if removed("raft-697") { return l.LogStore.GetLog(index, log) }`},
			{File: "cluster/raft_heartbeats.go", Old: "if log.Intercept(", New: `if !removed("raft-697") && log.Intercept(`},
		},
	},
}

// MutantNames returns the names of the mutants.
func MutantNames() (names []string) {
	for _, m := range mutants {
		names = append(names, m.name)
	}
	return names
}

// Shows reports whether the run's first violation is the symptom of a mutant.
func (o Outcome) Shows(mutantName string) bool {
	return len(o.Violations) > 0 && slices.ContainsFunc(mutants, func(m mutant) bool {
		return m.name == mutantName && regexp.MustCompile(m.symptom).MatchString(o.Violations[0].Detail)
	})
}

// mutantVariable is the environment variable that enables a mutant, so that one build serves all of them.
const mutantVariable = "REMOVED_WORKAROUND"

func mutantEdits() (edits []variant.Edit) {
	for _, m := range mutants {
		for _, edit := range m.edits {
			dir := path.Dir(edit.File)
			toggle := variant.Edit{File: dir + "/removed.go", New: "package " + path.Base(dir) + `
				import "os"
				var removedWorkaround = os.Getenv("` + mutantVariable + `")
				func removed(name string) bool { return name == removedWorkaround }`}
			if !slices.Contains(edits, toggle) {
				edits = append(edits, toggle)
			}
			edits = append(edits, edit)
		}
	}
	return edits
}
