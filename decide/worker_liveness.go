package decide

import (
	"maps"
	"sync"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// heard tracks the liveness of workers during a leader's term. It is only in memory, so renewing a
// declaration writes nothing, and a new leader starts empty. All times are on the cluster clock.
type heard struct {
	mu                    sync.Mutex
	term, beganMs, lastMs uint64
	schedules             map[registry.ScheduleKey]heardSchedule
	// asked records when workers polled for jobs of each kind. The key "" means all kinds.
	asked map[string]span
}

type heardSchedule struct {
	// declarations are in order of arrival. The slice is replaced, never modified.
	declarations []declaration
	// reckoned is true once the leader has checked the schedule's next run.
	reckoned bool
}

// span holds the times of the first and latest polls, and until when the workers count as live.
type span struct{ sinceMs, lastMs, untilMs uint64 }

// maxAsked limits how many kinds are tracked.
const maxAsked = 2 * registry.MaxSchedules

// at resets the tracker in a new term, or after the clock was set back.
func (h *heard) at(term, nowMs uint64) {
	if term != h.term || nowMs+onTimeMs < h.lastMs {
		h.term, h.beganMs = term, nowMs
		h.schedules, h.asked = make(map[registry.ScheduleKey]heardSchedule), make(map[string]span)
	}
	h.lastMs = nowMs
}

// asks records a poll for jobs of the given kinds, or of all kinds if none is given.
func (h *heard) asks(kinds []string, nowMs, waitMs uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(kinds) == 0 {
		kinds = []string{""}
	}
	for _, kind := range kinds {
		known := h.asked[kind]
		if known.untilMs <= nowMs {
			known.sinceMs = nowMs
		}
		known.lastMs = max(known.lastMs, nowMs)
		known.untilMs = max(known.untilMs, nowMs+waitMs+unknownMs)
		if h.asked == nil {
			return // this node is not the leader
		}
		if len(h.asked) >= maxAsked {
			maps.DeleteFunc(h.asked, func(_ string, other span) bool { return other.untilMs <= nowMs })
		}
		if len(h.asked) < maxAsked {
			h.asked[kind] = known
		}
	}
}

// of returns what is known about the workers of a schedule, and their declarations, which the
// caller still has to count.
func (h *heard) of(key registry.ScheduleKey, term, nowMs uint64) (workers, []declaration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at(term, nowMs)
	w := workers{beganMs: h.beganMs}
	for _, kind := range []string{key.Kind, ""} {
		if asked := h.asked[kind]; asked.untilMs > nowMs {
			if !w.asking || asked.sinceMs < w.askingMs {
				w.askingMs = asked.sinceMs
			}
			w.asking, w.askedMs = true, max(w.askedMs, asked.lastMs)
		}
	}
	return w, h.schedules[key].declarations
}

// reckoned records that the schedule's next run has been checked in this term.
func (h *heard) reckoned(key registry.ScheduleKey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	known := h.schedules[key]
	known.reckoned = true
	h.schedules[key] = known
}

// due reports whether a schedule may need processing.
func (h *heard) due(row *fsm.Schedule, term, nowMs uint64) bool {
	w, declarations := h.of(row.Key, term, nowMs)
	for _, d := range declarations {
		w.count(d, nowMs)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	rests := row.Paused != nil || row.Dropped && row.Set == nil
	justDropped := row.Set == nil && !row.Dropped && w.dropped(row.TTLMs, nowMs)
	waits := row.WaitedUntilMs == stillWaiting
	return !h.schedules[row.Key].reckoned || justDropped || waits || !rests && row.NextMs > 0 && row.NextMs <= nowMs
}
