package decide

import (
	"maps"
	"slices"
	"sync"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// heard is what a leader remembers of workers in its term. It is in memory only: a repeated
// declaration writes nothing, and a new leader knows nobody. All times are on the clock of the
// state.
type heard struct {
	mu                    sync.Mutex
	term, beganMs, lastMs uint64
	schedules             map[registry.ScheduleKey]heardSchedule
	// asked has since when and until when somebody asks for jobs of a kind; "" are all kinds.
	asked map[string]span
}

type heardSchedule struct {
	// texts has until when a spec counts, by its number.
	texts map[uint64]uint64
	// endMs is until when the last declaration counts.
	endMs uint64
	// reckoned tells that the leader has looked at the next time of the schedule.
	reckoned bool
}

// span tells when workers asked for jobs first and last, and until when they count as living.
type span struct{ sinceMs, lastMs, untilMs uint64 }

// maxAsked bounds how many kinds are remembered.
const maxAsked = 2 * registry.MaxSchedules

// at begins anew in another term, and after the clock was set back.
func (h *heard) at(term, nowMs uint64) {
	if term != h.term || nowMs+onTimeMs < h.lastMs {
		h.term, h.beganMs = term, nowMs
		h.schedules, h.asked = make(map[registry.ScheduleKey]heardSchedule), make(map[string]span)
	}
	h.lastMs = nowMs
}

// declares notes that a worker declares a schedule. remembered are the specs in its row.
func (h *heard) declares(key registry.ScheduleKey, text, nowMs, ttlMs uint64, remembered []uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	known := h.schedules[key]
	if known.texts == nil {
		known.texts = make(map[uint64]uint64)
	}
	maps.DeleteFunc(known.texts, func(other, untilMs uint64) bool { return untilMs <= nowMs && !slices.Contains(remembered, other) })
	known.texts[text] = max(known.texts[text], nowMs+ttlMs)
	known.endMs = max(known.endMs, nowMs+ttlMs)
	h.schedules[key] = known
}

// forget leaves out schedules that are gone, unless workers still declare them.
func (h *heard) forget(rows []*fsm.Schedule, nowMs uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.schedules) < 2*len(rows)+64 {
		return // not worth the time yet
	}
	there := make(map[registry.ScheduleKey]bool, len(rows))
	for _, row := range rows {
		there[row.Key] = true
	}
	maps.DeleteFunc(h.schedules, func(key registry.ScheduleKey, known heardSchedule) bool { return !there[key] && known.endMs <= nowMs })
}

// asks notes that somebody asks for jobs of some kinds; none are all kinds.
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
		if known.untilMs = max(known.untilMs, nowMs+waitMs+unknownMs); h.asked == nil {
			return // this node does not lead
		}
		if len(h.asked) >= maxAsked {
			maps.DeleteFunc(h.asked, func(_ string, other span) bool { return other.untilMs <= nowMs })
		}
		if len(h.asked) < maxAsked {
			h.asked[kind] = known
		}
	}
}

// of returns what is known of the workers of a schedule.
func (h *heard) of(key registry.ScheduleKey, term, nowMs uint64) workers {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at(term, nowMs)
	w := workers{beganMs: h.beganMs, recent: maps.Clone(h.schedules[key].texts), endMs: h.schedules[key].endMs}
	maps.DeleteFunc(w.recent, func(_, untilMs uint64) bool { return untilMs+rememberedMs <= nowMs })
	w.texts = maps.Clone(w.recent)
	maps.DeleteFunc(w.texts, func(_, untilMs uint64) bool { return untilMs <= nowMs })
	for _, kind := range []string{key.Kind, ""} {
		if asked := h.asked[kind]; asked.untilMs > nowMs {
			if !w.asking || asked.sinceMs < w.askingMs {
				w.askingMs = asked.sinceMs
			}
			w.asking, w.askedMs = true, max(w.askedMs, asked.lastMs)
		}
	}
	return w
}

// reckoned notes that the next time of a schedule was looked at in this term.
func (h *heard) reckoned(key registry.ScheduleKey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	known := h.schedules[key]
	known.reckoned = true
	h.schedules[key] = known
}

// due tells whether there may be something to do for a schedule.
func (h *heard) due(row *fsm.Schedule, term, nowMs uint64) bool {
	w := h.of(row.Key, term, nowMs)
	h.mu.Lock()
	defer h.mu.Unlock()
	rests := row.Paused != nil || row.Dropped && row.Set == nil
	justDropped := row.Set == nil && !row.Dropped && w.dropped(row.TTLMs, nowMs)
	return !h.schedules[row.Key].reckoned || justDropped || !rests && row.NextMs > 0 && row.NextMs <= nowMs
}
