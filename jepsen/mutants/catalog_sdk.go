package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofSDKs returns the mutants of the job API, streams, large values and the archive. The workload
// itself kills and partitions workers and drops responses, so they need no nemesis.
func ofSDKs() []Mutant {
	mutant := func(name, breaks, file, old, new string, broken ...check.Sentence) Mutant {
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: Run{"sdk", "none", 30 * time.Second, broken}}
	}
	return []Mutant{
		mutant("stream_unfenced", "a stream accepts the text of a superseded attempt",
			"fsm/stream.go", `checkFence(Command{Fence: &w.Fence}, p, true)`, `(*registry.Error)(nil)`, check.SupersededIsFenced, check.ReadersGetAllText),
		mutant("stream_repeat", "a repeated stream write is stored again",
			"fsm/stream.go", `row.Sequence >= w.Sequence`, `row.Sequence >= w.Sequence && i > 0`, check.ReadersGetAllText),
		mutant("stream_no_reset", "readers are not told that a step has run again",
			"fsm/stream_query.go", `Reset: m.Reset && m.Offset == from`, `Reset: false`, check.ReadersGetAllText),
		mutant("value_unlinked", "a step's large result is stored without its reference",
			"fsm/process_event.go", `Payload: c.Payload, Large: large,`, `Payload: c.Payload, Large: map[bool]*registry.LargeValue{true: large}[false],`, check.ValuesAreWhole),
		mutant("archive_skips", "the archiver skips the first finish of a batch",
			"internal/app/archive/store.go", `case !found:`, `case !found && i > 0:`, check.ArchiveIsExact),
		mutant("archive_events", "the backlog omits the first event of each job",
			"fsm/archive_query.go", `p.events[min(afterEvent,`, `p.events[min(afterEvent+1,`, check.ArchiveIsExact),
	}
}
