//go:build slow && !race

package nemesis

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestInsist_Refusals(t *testing.T) {
	const notPromoted = "n7 was added as a non-voter but not promoted because n6 is unreachable"
	const keepalive = 13 * time.Second
	for _, test := range []struct {
		name, field, message string
		moves                int
		lasts                time.Duration
		succeeds             bool
	}{
		{"add after a move", "id", notPromoted, 1, keepalive, true},
		{"remove after a move", "id", "without n5 the cluster would have no healthy quorum: n6 is unreachable", 1, keepalive, true},
		{"longer than the keepalive", "id", notPromoted, 1, 2 * keepalive, false},
		{"without a move", "id", notPromoted, 0, time.Second, false},
		{"unknown member", "id", "n9 is not a member of this cluster", 1, time.Second, false},
		{"unreachable new node", "addr", "node n7 is unreachable at 127.0.0.1:7507", 1, time.Second, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var refusal error = registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: test.field}, "%s", test.message)
				began := time.Now()
				change := func() error {
					if time.Since(began) < test.lasts {
						return refusal
					}
					return nil
				}
				want := refusal
				if test.succeeds {
					want = nil
				}
				world := &World{moves: test.moves}
				if err := world.insist(t.Context(), change, "change"); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
		})
	}
}
