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
		mutant("submit_twice", "a repeated submission creates another job",
			"internal/app/jobapi/submit.go", `registrations[i] = job`, `job.ID += time.Now().Format("-150405.000000"); registrations[i] = job`, check.SubmittedOnce),
		mutant("journal_short", "a page of the journal omits its last call",
			"internal/app/jobapi/replay.go", "part.Trace...)\n\t}", "part.Trace...)\n\t}\n\tpage.Journal = page.Journal[:max(0, len(page.Journal)-1)]", check.StepsAreKept),
		mutant("signal_repeat", "a repeated signal is stored again",
			"internal/app/jobapi/signal.go", `signalKey + in.RequestId}`, `signalKey + in.RequestId + rand.Text()}`, check.SignalsArrive),
		mutant("child_id", "a parent gets its child's ID in place of its result",
			"internal/app/jobapi/replay.go", `resultOf(&child)`, "[]byte(`\"` + child.ID + `\"`), nil", check.ChildrenArrive),
		mutant("attempt_unfenced", "the job API writes for a superseded attempt under its successor's lease",
			"internal/app/jobapi/attempt.go", `if a.held != nil && a.held.FencingToken == a.lease.FencingToken && a.held.LeaseToken == a.lease.Token {`,
			`if a.held != nil { a.lease.FencingToken, a.lease.Token = a.held.FencingToken, a.held.LeaseToken`, check.SupersededIsFenced),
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
