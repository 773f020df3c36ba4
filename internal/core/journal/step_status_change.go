package journal

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Effect is what a new entry changes on the job's record. At most one field is set. Spec 9.8.
type Effect struct {
	// Failing is a retry entry with an error.
	Failing *Entry
	// Settled is the display form of a path that got its outcome. The steps [Within] it are no
	// longer failing.
	Settled string
	// Warning is the text of a note.
	Warning string
}

// EffectOf returns the effect of an event. The leader calls it for every append, so it decodes the
// payload only of retries and notes.
func EffectOf(event *registry.ProcessEvent) Effect {
	if event.EventType != rules.EventStep {
		return Effect{}
	}
	switch prefix, _, rest := splitKey(event.ReplayKey); prefix {
	case keyCounted:
		return Effect{Settled: rest}
	case keyOutcome:
		return Effect{Settled: Path(rest).String()}
	case keyRetry, keyNote:
		switch e := Parse(event); {
		case e.Error == nil:
		case e.Kind == KindRetry:
			return Effect{Failing: e}
		case e.Kind == KindSkipped || e.Kind == KindWarning:
			return Effect{Warning: e.Error.Message}
		}
	}
	return Effect{}
}
