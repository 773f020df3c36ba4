package fsm

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// window has the starts under a key within the last PerMs of lease time, the oldest first. If its Key
// comes from unitWindow, it counts units instead.
type window struct {
	Key    string       `codec:"1,omitempty"`
	PerMs  uint64       `codec:"2,omitempty"`
	Starts []startGroup `codec:"3,omitempty"`
}

// startGroup has the starts in one of the windowParts. All count until the latest one leaves the
// window, so a rate is never exceeded, and a row is small whatever the rate.
type startGroup struct {
	LatestMs uint64 `codec:"1,omitempty"`
	Count    uint64 `codec:"2,omitempty"`
}

const windowParts = 64

func partOf(ms, perMs uint64) uint64 { return ms / ((perMs-1)/windowParts + 1) }

// counted returns what counts against a rate with the given window. A shorter window begins anew, or a
// rate that was set for a day by mistake would hold for that day.
func (l *lines) counted(name string, perMs uint64) (count uint64) {
	w, _ := l.windows.Get(name)
	if perMs < w.PerMs {
		return 0
	}
	for _, group := range w.Starts {
		count += group.Count
	}
	return count
}

func (s *state) addToWindow(name string, perMs, count uint64) {
	w, _ := s.lines.windows.Get(name)
	if perMs < w.PerMs {
		w.Starts = nil
	}
	group := startGroup{LatestMs: s.LeaseTimeMs, Count: count}
	for last := len(w.Starts) - 1; last >= 0 && partOf(w.Starts[last].LatestMs, perMs) == partOf(group.LatestMs, perMs); last-- {
		group.Count = min(group.Count+w.Starts[last].Count, registry.MaxAmount)
		w.Starts = w.Starts[:last]
	}
	w.Key, w.PerMs, w.Starts = name, perMs, append(slices.Clip(w.Starts), group) // frozen copies share the old list
	s.lines.putWindow(w)
}

// refund takes back some of what was added at a time, unless that has left the window.
func (l *lines) refund(name string, addedMs, count uint64) {
	w, _ := l.windows.Get(name)
	i := slices.IndexFunc(w.Starts, func(group startGroup) bool { return group.LatestMs >= addedMs })
	if i < 0 || partOf(w.Starts[i].LatestMs, w.PerMs) != partOf(addedMs, w.PerMs) {
		return
	}
	w.Starts = slices.Clone(w.Starts)
	w.Starts[i].Count -= min(count, w.Starts[i].Count)
	l.putWindow(w)
}

// due returns the lease time at which the oldest starts leave the window.
func (w *window) due() moment {
	if len(w.Starts) == 0 {
		return moment{}
	}
	return moment{addClamped(w.Starts[0].LatestMs, w.PerMs, 0), w.Key}
}

// putWindow stores a window, or deletes it if it is empty.
func (l *lines) putWindow(w window) {
	old, _ := l.windows.Set(w.Key, w)
	if len(w.Starts) == 0 {
		l.windows.Delete(w.Key)
	}
	move(l.timers, old.due(), w.due())
	key, _ := splitWindow(w.Key)
	l.refreshNamed(key)
}

// unitWindow returns the name of the window of a unit rate.
func unitWindow(key, unit string) string { return key + "\x00" + unit }

// splitWindow returns no unit for a window of starts. Only the key of a kind can have control
// characters, and steps cannot name one.
func splitWindow(name string) (key, unit string) {
	if strings.HasPrefix(name, registry.KindKeyPrefix) {
		return name, ""
	}
	key, unit, _ = strings.Cut(name, "\x00")
	return key, unit
}

// periodOf returns the length that a window should have now, or 0 if its rate is gone.
func (l *lines) periodOf(name string) uint64 {
	key, unit := splitWindow(name)
	row, _ := l.inForce(key)
	if unit == "" && row.Limit != nil {
		return row.Limit.PerMs
	}
	for _, rate := range unitRates(row.Limit) {
		if rate.Unit == unit {
			return rate.PerMs
		}
	}
	return 0
}
