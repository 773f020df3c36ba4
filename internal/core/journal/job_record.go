package journal

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file says how a job is stored as a process.

// eventTypes are declared for every job. A new version may add types, but must not change any.
var eventTypes = []registry.ProcessEventType{
	{Name: rules.EventStep, PayloadSchema: registry.JSON(`{}`)},
	{Name: rules.EventProgress, PayloadSchema: registry.JSON(`{}`)},
	{Name: rules.EventSignal, PayloadSchema: registry.JSON(`{}`)},
}

// NewJob returns the registration of a job without options.
func NewJob(id, kind string, input registry.JSON) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: id, Identity: registry.ProcessIdentity{Kind: kind},
		Input:       registry.ProcessInput{Kind: registry.InputExternal, Metadata: input},
		Disposition: registry.Rerunnable,
		// A superseded worker must not be able to complete the job.
		Fencing:    registry.FencingRequired,
		EventTypes: eventTypes,
	}
}

// MissingEventTypes returns the event types that a job of an older version, or of another client,
// lacks.
func MissingEventTypes(record *registry.ProcessRecord) (missing []registry.ProcessEventType) {
	for _, t := range eventTypes {
		if !slices.ContainsFunc(record.EventTypes, func(declared registry.ProcessEventType) bool { return declared.Name == t.Name }) {
			missing = append(missing, t)
		}
	}
	return missing
}

// LastContinue returns what a job took over from its previous generation, or the zero value.
func LastContinue(job *registry.ProcessRecord) registry.PastLife {
	if lives := job.PastLives; len(lives) > 0 {
		return lives[len(lives)-1]
	}
	return registry.PastLife{}
}

// Input returns the caller-supplied payload of an input.
func Input(input registry.ProcessInput) registry.JSON {
	switch input.Kind {
	case registry.InputToolCall:
		return input.Call
	case registry.InputEngine:
		return input.Payload
	case registry.InputSessionTurn:
		return input.TurnInput
	default:
		return input.Metadata
	}
}

// Truncate returns valid UTF-8 that fits the registry's limit for strings.
func Truncate(text string) string { return cutEnd(text, registry.MaxStringBytes) }

// Failed returns the output of a job that has failed.
func Failed(code, message string) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: code, Message: Truncate(message)}
}

// UnreachedWarning is the warning for a handler that succeeds without reaching all recorded steps.
const UnreachedWarning = "the handler did not ask for recorded steps, which may have been renamed or removed"
