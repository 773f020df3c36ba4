package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// StepPause is the request of a step's error to pause one of its keys. See spec 13.5.
type StepPause struct {
	Key    string          `codec:"1,omitempty,format=4"`
	Ms     uint64          `codec:"2,omitempty,format=4"`
	By     registry.Author `codec:"3,omitempty,format=4"`
	Reason string          `codec:"4,omitempty,format=4"`
}

// maxLimitsForPauses leaves half of the table of limits to operators.
const maxLimitsForPauses = registry.MaxLimits / 2

// pauseForStep applies the pause of a settlement, whose permit may be nil. The step's entry is stored
// whether or not that is allowed. The warnings are replicated, so they change with a format only.
func (s *state) pauseForStep(event permitEvent, w *permit) {
	old, _ := s.processes.Get(event.processID)
	pause := event.settlement.Pause
	row := s.lines.row(registry.LimitTarget{Key: pause.Key})
	inForce, _ := s.lines.inForce(pause.Key)
	var problem string
	switch {
	case w == nil || !w.started() || !slices.Contains(w.LimitKeys, pause.Key):
		problem = "it is not one of the step's limit keys"
	case event.restricted && !pausableBy(inForce.Limit, old.common.Identity.Kind):
		problem = "the worker's token is restricted to kinds, and an operator has not opened the key to this one with `limit set --pausable-by`"
	case row.Limit == nil && row.Paused == nil && s.lines.limits.Len() >= maxLimitsForPauses:
		problem = "the cluster has too many limits and pauses"
	}
	if problem != "" {
		p := *old
		p.warn(fmt.Sprintf("a step could not pause the key %q: %s", pause.Key, problem))
		s.put(old, &p)
		return
	}
	ms := min(pause.Ms, registry.MaxStepPauseMs)
	endMs := addClamped(s.LeaseTimeMs, ms, 0)
	if ms == 0 || inForce.Paused != nil && inForce.Paused.UntilMs == 0 || endMs <= row.PauseEndMs {
		return
	}
	row.Paused = &registry.Pause{By: pause.By, AtMs: s.ClockMs, Reason: pause.Reason, UntilMs: addClamped(s.ClockMs, ms, 0)}
	row.PauseEndMs = endMs
	s.putLimit(row)
}

func pausableBy(limit *registry.Limit, kind string) bool {
	return limit != nil && limit.PausableBy != nil && slices.ContainsFunc(limit.PausableBy.Kinds, func(pattern string) bool {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		return pattern == kind || isPrefix && strings.HasPrefix(kind, prefix)
	})
}

// pauseEnd is zero unless a step has paused the key.
func (r *limitRow) pauseEnd() moment {
	if r.PauseEndMs == 0 {
		return moment{}
	}
	return moment{r.PauseEndMs, r.Target.Key}
}

// endPauses resumes the keys whose pauses have elapsed.
func (s *state) endPauses() {
	for range maxDueSteps {
		next, ok := s.lines.pauseEnds.Min()
		if !ok || next.ms > s.LeaseTimeMs {
			return
		}
		row := s.lines.row(registry.LimitTarget{Key: next.id})
		row.Paused, row.PauseEndMs = nil, 0
		s.putLimit(row)
	}
}
