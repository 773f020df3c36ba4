package jobtext

import (
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// StateCounts counts processes by the names of their states.
type StateCounts map[string]uint64

func CountsOf(c *registry.TreeCounts) StateCounts {
	if c == nil {
		return nil
	}
	return StateCounts{"running": c.Running, "completed": c.Completed, "failed": c.Failed, "cancelled": c.Cancelled, "abandoned": c.Abandoned}
}

// StatesByUrgency is the order in which children are shown.
var StatesByUrgency = []string{"failed", "abandoned", "running", "cancelled", "completed"}

func (c StateCounts) Total() (sum uint64) {
	for _, count := range c {
		sum += count
	}
	return sum
}

// String returns a text such as "2 failed, 1 unfinished".
func (c StateCounts) String() string {
	var parts []string
	for _, state := range StatesByUrgency {
		if c[state] > 0 {
			parts = append(parts, ui.Number(c[state])+" "+strings.Replace(state, "running", statusUnfinished, 1))
		}
	}
	return strings.Join(parts, ", ")
}
