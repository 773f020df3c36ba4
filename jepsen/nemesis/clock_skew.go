package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// drawClock skews wall clocks. Only a new leader reads the wall clock, so the fault also transfers
// leadership.
func drawClock(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	offsets := []time.Duration{-24 * time.Hour, -time.Hour, -3 * time.Second, -200 * time.Millisecond, 200 * time.Millisecond, 3 * time.Second, time.Hour, 24 * time.Hour}
	strobe := random.IntN(3) == 0
	wrong := make(map[string]time.Duration)
	for _, n := range nodes {
		if n == leader || random.IntN(2) == 0 {
			wrong[n.ID] = offsets[random.IntN(len(offsets))]
		}
	}
	detail := fmt.Sprintf("wall clocks jump: %v", wrong)
	if strobe {
		detail = fmt.Sprintf("wall clocks strobe: %v", wrong)
	}
	transfers := 2 + random.IntN(3)
	return Fault{
		Detail: detail,
		Begin: func(ctx context.Context) error {
			for i := range transfers {
				for id, offset := range wrong {
					if strobe && i%2 == 1 {
						offset = -offset
					}
					if err := os.WriteFile(ClockFile(w.Dir, id), []byte(offset.String()), 0o600); err != nil {
						return err
					}
				}
				if err := w.moveLeadership(ctx); err != nil {
					return err
				}
				pass(ctx, 300*time.Millisecond)
			}
			return nil
		},
		End: func(ctx context.Context) error {
			for id := range wrong {
				if err := forget(ClockFile(w.Dir, id)); err != nil {
					return err
				}
			}
			return w.moveLeadership(ctx)
		},
	}
}

// forget removes a file that another fault may have removed already.
func forget(path string) error {
	err := os.Remove(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// moveLeadership transfers leadership to any suitable node.
func (w *World) moveLeadership(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	return mayFail(w.Admin.TransferLeadership(ctx, ""))
}
