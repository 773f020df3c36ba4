package jobs

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// WaitNames names the signals and questions that a handler is blocked on. The journal cannot tell
// them: a wait that has lost its select looks like a pending one there.
type WaitNames struct{ Signals, Questions []string }

// Add adds the names of other waits.
func (n *WaitNames) Add(other WaitNames) {
	n.Signals = append(n.Signals, other.Signals...)
	n.Questions = append(n.Questions, other.Questions...)
}

// Record puts the names into a suspension. It cuts them to the limits, because they are only for
// display and must never make the suspension fail.
func (n *WaitNames) Record(parking *registry.Parking) {
	parking.Signals = storable(n.Signals)
	parking.Questions = storable(n.Questions)
}

func storable(names []string) (cut []string) {
	for _, name := range names {
		cut = append(cut, rules.CutText(strings.ToValidUTF8(name, "\uFFFD"), registry.MaxParkedNameBytes))
	}
	slices.Sort(cut)
	cut = slices.Compact(cut)
	return cut[:min(len(cut), registry.MaxParkedNames)]
}
