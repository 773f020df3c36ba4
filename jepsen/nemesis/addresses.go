package nemesis

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/hosts"
)

func cannotMove(network faultnet.Network) string {
	if reason := needsDelays(network); reason != "" {
		return reason
	}
	return hosts.Cannot()
}

// drawMove kills nodes, which [World.Heal] restarts under the same names at new IP addresses. The
// first move of a run and every second one takes all nodes, because a client can ride out the move
// of one node on the others.
func drawMove(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	moved := w.Cluster.Nodes()
	one := random.IntN(len(moved))
	if w.moves%2 == 1 {
		moved = moved[one : one+1]
	}
	w.moves++
	vacate, effect := w.Hosts.Refuse, "refuse connections"
	if random.IntN(2) == 0 {
		vacate, effect = w.Hosts.Silence, "are silent"
	}
	return Fault{
		Detail: "move " + namesOf(moved, leader) + "; former addresses " + effect,
		Stops:  w.isMajority(moved),
		Hold:   between(random, 200*time.Millisecond, 2500*time.Millisecond),
		Begin: func(ctx context.Context) error {
			return each(ctx, moved, 0, func(n *localcluster.Node) error {
				vacate(n.ID)
				return n.Kill()
			})
		},
		End: func(context.Context) error {
			for _, n := range moved {
				if err := w.Hosts.Assign(n.ID); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// replaceOverlap is the least time from the first new member to the removal of the last old one.
// Clients learn of members only from responses, and an idle client must get one in this time.
const replaceOverlap = 6 * time.Second

// drawReplace replaces every node with a new one, one after another.
func drawReplace(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	old := w.Cluster.Nodes()
	random.Shuffle(len(old), func(i, j int) { old[i], old[j] = old[j], old[i] })
	replace := func(ctx context.Context, n *localcluster.Node) error {
		ctx, cancel := context.WithTimeout(ctx, 2*operatorTimeout)
		defer cancel()
		if err := w.joinOne(ctx); err != nil {
			return err
		}
		pass(ctx, replaceOverlap/time.Duration(len(old)))
		return w.remove(ctx, n)
	}
	return Fault{
		Detail: "replace " + namesOf(old, leader),
		Begin: func(ctx context.Context) error {
			for _, n := range old {
				if err := replace(ctx, n); err != nil {
					return err
				}
			}
			return nil
		},
	}
}
