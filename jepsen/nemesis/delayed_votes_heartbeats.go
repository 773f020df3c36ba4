package nemesis

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// slowElection is the election timeout in runs that delay votes. It leaves time for another
// election while a candidate is still waiting.
const slowElection = 3 * time.Second

// successorTimeout bounds the wait for a leader other than the candidate.
const successorTimeout = 4 * time.Second

// drawLate delays individual Raft messages during a leadership transfer.
func drawLate(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	if random.IntN(4) == 0 {
		return lateHeartbeats(w, random, leader)
	}
	return lateVotes(w, random, leader)
}

// lateHeartbeats delays heartbeats, so that they arrive from a deposed leader or after messages
// that were sent later.
func lateHeartbeats(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	struck := victims(w, random, leader)
	return Fault{
		Detail: "heartbeats for " + namesOf(struck, leader) + " are delayed during a leadership transfer",
		Hold:   between(random, 100*time.Millisecond, 1500*time.Millisecond),
		Begin: func(ctx context.Context) error {
			if err := w.arm(struck, "hang message.heartbeat"); err != nil {
				return err
			}
			return w.moveLeadership(ctx)
		},
		End: func(context.Context) error { return w.disarm(struck) },
	}
}

// lateVotes delays a candidate's votes until it has learned of a later term's leader, through
// heartbeats alone. The votes must not count by then.
func lateVotes(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	if nodes[0] == leader {
		nodes[0], nodes[len(nodes)-1] = nodes[len(nodes)-1], nodes[0]
	}
	candidate := nodes[:1]
	// Only one other node may campaign, so that it wins immediately.
	silent := nodes[min(2, len(nodes)):]
	return Fault{
		Detail: "votes for " + nameOf(candidate[0], leader) + " arrive after the next leader's heartbeats",
		// The next leader serves meanwhile.
		Hold: between(random, 100*time.Millisecond, 600*time.Millisecond),
		Begin: func(ctx context.Context) error {
			before, err := w.Admin.ClusterStatus(ctx)
			if err := mayFail(err); err != nil {
				return err
			}
			if err := w.arm(silent, "hang message.question"); err != nil {
				return err
			}
			if err := w.arm(candidate, "hang message.vote"); err != nil {
				return err
			}
			if err := w.handOver(ctx, candidate[0].ID, moveTimeout); err != nil {
				return err
			}
			if err := w.arm(candidate, "hang message.vote", "hang message.request"); err != nil {
				return err
			}
			// The candidate campaigns in term before.Term+1.
			return w.awaitStatus(ctx, candidate[0], successorTimeout,
				func(s registry.ClusterStatus) bool { return s.Term > before.Term+1 && s.Leader != "" },
				func(ctx context.Context) error { pass(ctx, 20*time.Millisecond); return nil })
		},
		End: func(ctx context.Context) error {
			if err := w.arm(candidate, "hang message.request"); err != nil {
				return err
			}
			pass(ctx, 200*time.Millisecond)
			return w.disarm(nodes)
		},
	}
}
