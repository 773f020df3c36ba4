package nemesis

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// crashPoints are the steps at which nodes crash. Some only a leader comes to.
var crashPoints = []string{
	"vote.before", "vote.half", "vote.after",
	"propose.before", "raft.append.before", "log.append.before", "log.append.after", "store.sync.before", "store.sync.after",
	"snapshot.write.begin", "snapshot.write.middle", "snapshot.write.before_close", "snapshot.write.after_close",
}

// crashTimeout bounds the wait for nodes that may end before they answer.
const crashTimeout = time.Second

// drawCrash has nodes crash at one step, and gives them reason to come there: clients
// write, and the nodes take snapshots and vote for another leader.
func drawCrash(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	struck := victims(w, random, leader)
	point := crashPoints[random.IntN(len(crashPoints))]
	return Fault{
		Detail: "crash at " + point + ": " + namesOf(struck, leader),
		Hold:   between(random, 200*time.Millisecond, 1500*time.Millisecond),
		Begin: func(ctx context.Context) error {
			for _, n := range struck {
				w.expectEnd(n.ID)
			}
			if err := w.arm(struck, point); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, crashTimeout)
			defer cancel()
			for _, n := range struck {
				// It may end before it answers.
				_ = w.takeSnapshot(ctx, n)
			}
			return w.moveLeadership(ctx)
		},
		End: func(ctx context.Context) error {
			w.awaitEnds(ctx, struck)
			return w.disarm(struck)
		},
	}
}
