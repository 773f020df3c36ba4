package nemesis

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// drawDetour partitions clients from the leader, so that followers forward their calls, and
// repeatedly resets the followers' connections to the leader. That produces many writes that commit
// but lose their response.
func drawDetour(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	others := slices.DeleteFunc(ids(w.Cluster.Nodes()), func(id string) bool { return id == leader.ID })
	gap := between(random, 20*time.Millisecond, 120*time.Millisecond)
	// Too few resets to trigger an election.
	breaks := 10 + random.IntN(20)
	return Fault{
		Detail: "clients reach " + nameOf(leader, leader) + " only through followers, whose connections are reset every " + gap.String(),
		Begin: func(ctx context.Context) error {
			for _, link := range apart([]string{leader.ID}, []string{faultnet.Clients}) {
				if err := w.Network.Set(link, faultnet.Rule{Cut: true}); err != nil {
					return err
				}
				w.Network.Reset(link)
			}
			// Clients notice within one attempt timeout.
			pass(ctx, time.Second)
			for i := range breaks {
				w.Network.Reset(faultnet.Link{From: others[i%len(others)], To: leader.ID})
				pass(ctx, gap)
			}
			return nil
		},
	}
}
