package rules

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the rules of spec 17.1. The state machine depends on CleanupMs and Handlers.

const (
	// WorkflowFormat is the first storage format with workflows.
	WorkflowFormat = 5
	// LanguageFormat is the first in which a claim can declare the language of its plain handlers.
	LanguageFormat = 8

	workflowCleanupMs = 3_600_000
	maxLanguageBytes  = 32
)

// CleanupMs returns the time that a job has to clean up after a cancel request. A workflow has a
// default, because its submitter cannot know that it will run as one.
func CleanupMs(job *registry.ProcessRecord) uint64 {
	if job.Runs.Workflow == "" {
		return job.Policy.CleanupMs
	}
	return cmp.Or(job.Policy.CleanupMs, workflowCleanupMs)
}

// Handlers is what a claim declares for one of its kinds.
type Handlers struct {
	Plain        bool
	PlainVersion uint32
	// Language is empty if there is no workflow.
	Language        string
	WorkflowVersion uint32
}

// HandlersFor returns the handlers of a claim for a kind that it asks for.
func HandlersFor(versions []registry.HandlerVersion, workflows []registry.WorkflowHandler, kind string) Handlers {
	h := Handlers{Plain: true, PlainVersion: VersionFor(versions, kind)}
	for _, declared := range workflows {
		if declared.Kind == kind {
			h.Plain, h.Language, h.WorkflowVersion = declared.AlsoPlain, declared.Language, declared.Version
		}
	}
	return h
}

// Replays reports whether a handler can replay a job with this [registry.ProcessRuns.Workflow] and version.
func (h Handlers) Replays(workflow string, version uint32) bool {
	if workflow == "" {
		return h.Plain && h.PlainVersion >= version
	}
	return h.Language == workflow && h.WorkflowVersion >= version
}

// MissingHandler completes the sentence "no worker …" for one of all counts that needs a newer worker.
func MissingHandler(c registry.HandlerVersionCount, all []registry.HandlerVersionCount) string {
	hasWorkflow := func(other registry.HandlerVersionCount) bool { return other.Kind == c.Kind && other.Workflow != "" }
	switch {
	case c.Workflow != "":
		return fmt.Sprintf("has a %q workflow that is new enough", c.Workflow)
	case slices.ContainsFunc(all, hasWorkflow):
		return "has a plain handler that is new enough"
	}
	return "is new enough"
}

// ValidateWorkflows checks the workflows that a worker declares for its kinds.
func ValidateWorkflows(field string, workflows []registry.WorkflowHandler, kinds []string) error {
	if len(workflows) > registry.MaxClaimKinds {
		return tooLarge(field, "workflows", registry.MaxClaimKinds, len(workflows))
	}
	var versions []registry.HandlerVersion
	for i, declared := range workflows {
		at := fmt.Sprintf("%s[%d].language", field, i)
		if err := cmp.Or(ValidateLanguage(at, declared.Language), ValidateID(at, declared.Language)); err != nil {
			return err
		}
		versions = append(versions, registry.HandlerVersion{Kind: declared.Kind, Version: declared.Version})
	}
	return ValidateHandlerVersions(field, versions, kinds)
}

// ValidateLanguage checks a language, which may be empty.
func ValidateLanguage(field, language string) error {
	switch {
	case language == "":
		return nil
	case len(language) > maxLanguageBytes:
		return tooLarge(field, "bytes", maxLanguageBytes, len(language))
	}
	return ValidateID(field, language)
}
