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

// drawHalfVote crashes a node between the two writes of a vote: the term and the candidate. Its
// last complete vote was for a node that has since fallen behind, and whose vote request for the
// new term arrives late. The new term and the old candidate must not add up to a vote for that
// node. The scenario needs three nodes:
//
//	behind  leads, and transfers leadership to next while voter is down
//	behind  gets leadership back and starts an election, but its requests are delayed
//	next    remains leader and acknowledges writes, which voter stores
//	voter   gets leadership, votes for itself, crashes and restarts
//	voter   receives the vote request of behind, which lacks those writes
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
			// next accepts no writes for this long, while it waits for the transfer.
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
