package nemesis

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// drawDisk fills file systems. A node that cannot write its log exits, and can be restarted once
// there is space.
func drawDisk(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	struck := victims(w, random, leader)
	return Fault{
		Detail: "disk full: " + namesOf(struck, leader),
		Hold:   between(random, 500*time.Millisecond, 3*time.Second),
		Begin: func(context.Context) error {
			for _, n := range struck {
				w.expectEnd(n.ID)
				if err := w.volumeOf(n.ID).Fill(); err != nil {
					return err
				}
			}
			return nil
		},
		End: func(context.Context) error {
			for _, n := range struck {
				if err := w.volumeOf(n.ID).Empty(); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// drawStall hangs log appends. A leader keeps its leadership, because heartbeats need no disk.
func drawStall(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	struck := victims(w, random, leader)
	return Fault{
		Detail: "log appends hang: " + namesOf(struck, leader),
		// Stay below the ten seconds after which a node exits.
		Hold:  between(random, 200*time.Millisecond, 4*time.Second),
		Begin: func(context.Context) error { return w.arm(struck, "hang log.append.before") },
		End:   func(context.Context) error { return w.disarm(struck) },
	}
}
