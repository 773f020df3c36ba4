package simulate

import "github.com/holdfast-registry/holdfast/jepsen/variant"

const staleReads = "misses a write"

// publishedMutants each add a bug that is modeled on a published bug of another Raft store.
var publishedMutants = []mutant{
	// etcd issue 22442. When the log is opened, the truncated entries at the end of a segment override
	// their replacements in the next one. A leader is cut off with an uncommitted write, rejoins, has
	// that entry overwritten, and restarts before a snapshot covers it. The node then applies the
	// discarded write, and the replicas differ.
	{
		name: "resurrected-entry", symptom: lostWrites,
		edits: []variant.Edit{
			{File: "cluster/wal/segment.go", Old: "\tdoubtful []byte\n", New: "\tdoubtful []byte\n\treplayed uint64\n"},
			{
				File: "cluster/wal/log.go",
				Old:  "l.first, l.marked = listed.First, listed.Last",
				New: `l.first, l.marked = listed.First, listed.Last
					if removed("resurrected-entry") {
						for _, sealed := range l.files[:len(l.files)-1] {
							if sealed.replayed, err = sealed.readEnd(); err != nil { return nil, err }
						}
					}`,
			},
			{
				File: "cluster/wal/log.go",
				Old:  "if next == len(l.files) {",
				New: `if removed("resurrected-entry") {
						for _, sealed := range l.files[:next-1] {
							if index <= sealed.replayed { return sealed, sealed.replayed }
						}
					}
					if next == len(l.files) {`,
			},
		},
	},
	// etcd pull request 2461. Every write of the term clears the vote, even if the term is unchanged,
	// as it is at startup. Two nodes campaign in one term. The third votes for one of them, restarts
	// before it gets an entry, and grants the other's late request too. The term has two leaders.
	{
		name: "forgotten-vote", symptom: "votes twice|two leaders",
		edits: []variant.Edit{{
			File: "cluster/disk_fail_stop.go",
			Old:  "return w.write(func() error { return w.StableStore.SetUint64(key, value) })",
			New: `return w.write(func() error {
					err := w.StableStore.SetUint64(key, value)
					if err != nil || !removed("forgotten-vote") || string(key) != "CurrentTerm" { return err }
					voted, err := w.StableStore.GetUint64([]byte("LastVoteTerm"))
					if err != nil || voted != value || voted == 0 { return err }
					return w.StableStore.SetUint64([]byte("LastVoteTerm"), 0)
				})`,
		}},
	},
	// canonical/raft (dqlite) issue 199. A node starts with a log that ends before its snapshot, and
	// does not discard that log. A lagging follower crashes after it has stored the leader's snapshot,
	// and before it has emptied its log. After every restart, its first append would leave a gap, and
	// the node stops.
	{
		name: "log-behind-snapshot", symptom: "cannot append entry",
		edits: []variant.Edit{{
			File: "cluster/startup_check.go",
			Old:  "if last < base.Index {",
			New:  `if last < base.Index && !removed("log-behind-snapshot") {`,
		}},
	},
	// etcd issue 20418. A voter's response also confirms the reads that arrived after its request was
	// sent. The response is delayed while the others elect a leader, for example in a transfer whose
	// result the old leader does not hear, and acknowledge a write. A read that reaches the old leader
	// after that write, and before the response, is stale.
	{
		name: "late-read-confirmation", symptom: staleReads,
		edits: []variant.Edit{{
			File: "cluster/internal/readindex/readindex.go",
			Old:  "v.confirmed = max(v.confirmed, number)",
			New: `if removed("late-read-confirmation") { c.close(); number = c.closed }
				v.confirmed = max(v.confirmed, number)`,
		}},
	},
	// Consul issue 2644, and etcd issue 7331. A leader after the first serves reads before it has applied
	// its takeover, at the commit index that it knows. The winner of an election has just restarted, or
	// has not heard of the old leader's last commit. A read that arrives before the winner's first entry
	// commits misses acknowledged writes.
	{
		name: "read-before-takeover", symptom: staleReads,
		edits: []variant.Edit{
			{
				File: "cluster/node.go",
				Old:  "return id, addr, n.leader.isServing()",
				New:  "return id, addr, n.readsEarly() || n.leader.isServing()",
			},
			{
				File: "cluster/linearizable_read.go",
				Old:  "readBarrier(ctx context.Context) error {",
				New:  "readBarrier(ctx context.Context) error { if n.readsEarly() { return n.earlyBarrier(ctx) }",
			},
			{File: "cluster/early_read.go", New: `package cluster
				import (
					"context"
					"github.com/hashicorp/raft"
					"github.com/holdfast-registry/holdfast/cluster/internal/readindex"
				)
				func (n *Node) readsEarly() bool {
					const firstElectedTerm = 2
					return removed("read-before-takeover") && !n.leader.isServing() && n.raft.State() == raft.Leader && n.raft.CurrentTerm() > firstElectedTerm
				}
				func (n *Node) earlyBarrier(ctx context.Context) error {
					ctx, cancel := context.WithTimeout(ctx, takeoverWait)
					defer cancel()
					term, index := n.raft.CurrentTerm(), n.raft.CommitIndex()
					confirms := readindex.New(readindex.Config{
						Self: raft.ServerID(n.config.ID), Term: term, Ended: ctx.Done(), Servers: n.raft.servers,
						CurrentTerm: n.config.Peers.CurrentTerm, NotLeader: func() error { return n.leader.notLeader() },
					})
					if err := confirms.Await(ctx); err != nil { return n.notConfirmed(err) }
					if n.raft.CurrentTerm() != term || n.raft.State() != raft.Leader { return n.leader.notLeader() }
					if err := n.replica.awaitApplied(ctx, index); err != nil { return n.notConfirmed(err) }
					return nil
				}`},
		},
	},
	// raft-rs (TiKV) issue 57. A node that is a non-voter in its own configuration denies all votes. A
	// fourth node is promoted, and the leader fails when the old followers have that entry and the new
	// one does not. Three of four voters are up and connected, but elect nobody until the old leader
	// returns.
	{
		name: "unaware-voter", symptom: "no write succeeds",
		edits: []variant.Edit{{
			File: "cluster/vote_restriction.go",
			Old:  "rejectVote(request any) (answer any, refused bool) {",
			New: `rejectVote(request any) (answer any, refused bool) {
				if removed("unaware-voter") {
					if _, voter, member := e.raft.member(e.config.ID); member && !voter {
						switch request.(type) {
						case *raft.RequestPreVoteRequest:
							return &raft.RequestPreVoteResponse{Term: e.raft.CurrentTerm()}, true
						case *raft.RequestVoteRequest:
							return &raft.RequestVoteResponse{Term: e.raft.CurrentTerm()}, true
						}
					}
				}`,
		}},
	},
}
