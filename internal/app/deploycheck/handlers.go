package deploycheck

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file matches jobs with the handlers that a cluster would give them to. Spec 17.1.

const notCheckable = "the handler has not opted in: if its code outside of steps changes nothing, register it with " +
	"checkable=True (Python), checkable: true (TypeScript) or work.Checkable() (Go)"

// handlerID tells the handlers of a kind apart. Language is that of a workflow, and empty for a plain handler.
type handlerID struct{ Kind, Language string }

func plainHandlers(kinds []string) (ids []handlerID) {
	for _, kind := range kinds {
		ids = append(ids, handlerID{Kind: kind})
	}
	return ids
}

type handlerSet map[handlerID]rehearsal.Handler

// ofKind combines the handlers of a kind, and returns the zero value if it has none.
func (h handlerSet) ofKind(kind string) (combined rehearsal.Handler) {
	for _, handler := range h {
		if handler.Kind == kind {
			combined.Kind = kind
			combined.Version = max(combined.Version, handler.Version)
			combined.Checkable = combined.Checkable || handler.Checkable
		}
	}
	return combined
}

func (r *recording) handlerID() handlerID {
	return handlerID{r.Record.Identity.Kind, r.Record.Runs.Workflow}
}

// mismatch says why no handler would get a job, or returns "".
func (h handlerSet) mismatch(r *recording) string {
	runs := &r.Record.Runs
	handler, found := h[r.handlerID()]
	switch {
	case runs.Workflow == "" && runs.Attempts == 0 && len(r.calls) == 0: // either sort can start it
		handler = h.ofKind(r.Record.Identity.Kind)
	case !found && runs.Workflow == "":
		return "a workflow would never get the job, which a plain handler has started: keep that handler until such jobs have finished"
	case !found:
		return fmt.Sprintf("the handler would never get the job, which has started as a %s workflow: keep that workflow until such jobs have finished", runs.Workflow)
	case runs.Journal == registry.JournalTurns && runs.Language != handler.Language:
		return fmt.Sprintf("the handler would never get the job, whose journal needs a %s worker later than 0.7.0: keep one until such jobs have finished", runs.Language)
	}
	if runs.HandlerVersion > handler.Version {
		return fmt.Sprintf("the handler would never get the job, which has version %d: declare at least that", runs.HandlerVersion)
	}
	return ""
}
