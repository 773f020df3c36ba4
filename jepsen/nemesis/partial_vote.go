package nemesis

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// drawHalfVote has a node crash between the two writes of a vote: the term, and for
// whom. Its last whole vote was for a node that is behind by now, and whose question for
// a vote in the same term comes late. The two halves together must not count as a vote
// for that one. It takes three nodes:
//
//	behind  leads, and hands over to next, while voter is away
//	behind  is handed the leadership back: it stands for election, and nobody hears of it
//	next    leads on and acknowledges writes, which voter stores
//	voter   is handed the leadership, votes for itself, crashes, and starts again
//	voter   gets the question of behind, which lacks the writes
func drawHalfVote(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	place := slices.Index(nodes, leader)
	turn := 1 + random.IntN(2)
	behind, voter, next := leader, nodes[(place+turn)%len(nodes)], nodes[(place+3-turn)%len(nodes)]
	return Fault{
		Detail: voter.ID + " crashes while persisting a vote, then gets a vote request in the same term from " + nameOf(behind, leader) + ", whose log is behind",
		Begin: func(ctx context.Context) error {
			if err := voter.Kill(); err != nil {
				return err
			}
			if err := errors.Join(w.handOver(ctx, next.ID, moveTimeout), voter.Start(), voter.AwaitReady(ctx)); err != nil {
				return err
			}
			if err := w.arm([]*localcluster.Node{behind}, "hang message.question", "hang message.deposes"); err != nil {
				return err
			}
			if err := w.handOver(ctx, behind.ID, handOverTry); err != nil {
				return err
			}
			// For so long next takes no writes, as it waits for its successor.
			pass(ctx, slowElection)
			w.expectEnd(voter.ID)
			if err := w.arm([]*localcluster.Node{voter}, "vote.half"); err != nil {
				return err
			}
			if err := w.handOver(ctx, voter.ID, handOverTry); err != nil {
				return err
			}
			w.awaitEnds(ctx, []*localcluster.Node{voter})
			return w.disarm([]*localcluster.Node{voter})
		},
		End: func(ctx context.Context) error {
			if !voter.Running() {
				if err := voter.Start(); err != nil {
					return err
				}
			}
			answers := func(registry.ClusterStatus) bool { return true }
			err := w.awaitStatus(ctx, voter, restartTimeout, answers, func(ctx context.Context) error { pass(ctx, 10*time.Millisecond); return nil })
			return errors.Join(err, w.disarm([]*localcluster.Node{behind}))
		},
	}
}
