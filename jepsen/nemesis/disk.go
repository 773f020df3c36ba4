package nemesis

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// drawDisk fills file systems. A node that cannot write to its log ends itself,
// and may be started again when there is room.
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

// drawStall has appends to the log hang. A leader keeps its leadership
// meanwhile, since heartbeats need no disk.
func drawStall(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	struck := victims(w, random, leader)
	return Fault{
		Detail: "log appends hang: " + namesOf(struck, leader),
		// A node ends itself after ten seconds.
		Hold:  between(random, 200*time.Millisecond, 4*time.Second),
		Begin: func(context.Context) error { return w.arm(struck, "hang log.append.before") },
		End:   func(context.Context) error { return w.disarm(struck) },
	}
}
