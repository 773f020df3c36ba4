package fsm

import (
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// lookBackMs is how long a failed process needs attention.
	lookBackMs = 24 * 60 * 60 * 1000
	// repeatedFailures is the failure count at which a process is not expected to recover unaided.
	repeatedFailures = 3
)

// needsLook reports whether a process needs an operator's attention, unless it has been retried as
// a copy. See spec 5.49.
func (s *state) needsLook(p *process, nowMs uint64) bool {
	if p.ended() {
		return !p.lock && addClamped(p.terminal.OccurredAtMs, lookBackMs, 0) > nowMs && p.failedUnforeseen() && !s.parentCompleted(p)
	}
	return s.stuck(p, repeatedFailures, nowMs) && (p.common.Disposition != registry.ExternallyOwned || p.exhausted())
}

// failedUnforeseen reports whether the process failed unexpectedly, rather than by the choice of an
// application or an operator.
func (p *process) failedUnforeseen() bool {
	end := p.terminal.Semantics.Terminal
	switch output := &end.AwaitOutput; end.State {
	case registry.StateAbandoned:
		return p.abandonRequest == nil
	case registry.StateFailed:
		return p.exhausted() || rules.Unforeseen(output)
	}
	return false
}

// parentCompleted reports whether the parent of a failed process has completed without it.
func (s *state) parentCompleted(p *process) bool {
	cause := p.provenance.CausedBy
	if cause == nil {
		return false
	}
	parent, known := s.processes.Get(cause.ProcessID)
	return known && parent.succeeded() && parent.endedAtMs() >= p.endedAtMs()
}

// copyFinder finds the copies that `job retry` has made. A process can have any number of them, and
// each of those asks about the same ones, so they are scanned once per search and in bounded parts.
type copyFinder struct {
	// scans holds the scans that have found anything, by the ID of the original.
	scans map[string]copyScan
	// budget is how many more processes may be scanned before the lock must be released.
	budget int
}

type copyScan struct {
	// newest is the newest generation among the copies so far, and last the last ID scanned.
	newest uint64
	last   string
	done   bool
}

// retried reports whether a later copy of p, or of its original, exists. known is false if the
// budget ran out first. The next call then resumes the scan.
func (f *copyFinder) retried(s *state, p *process) (yes, known bool) {
	original := p.id
	if cause := p.provenance.CausedBy; cause != nil && strings.HasPrefix(p.id, cause.ProcessID+rules.RetryMark) {
		original = cause.ProcessID
	}
	scan := f.scans[original]
	if !scan.done {
		prefix := original + rules.RetryMark
		scan.done = true
		s.processes.Ascend(max(prefix, scan.last+"\x00"), func(id string, retry *process) bool {
			if !strings.HasPrefix(id, prefix) {
				return false
			}
			if f.budget == 0 {
				scan.done = false
				return false
			}
			f.budget--
			if cause := retry.provenance.CausedBy; cause != nil && cause.ProcessID == original {
				scan.newest = max(scan.newest, retry.origin())
			}
			scan.last = id
			return true
		})
		if scan.last != "" {
			f.scans[original] = scan
		}
	}
	return scan.newest > p.life, scan.done
}
