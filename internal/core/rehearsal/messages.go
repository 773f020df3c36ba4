package rehearsal

import "github.com/holdfast-registry/holdfast/internal/core/journal"

// The calls that the endpoint of `holdfast job check` has besides those of the job API. The SDKs make
// the first and the last. Fields may only be added. See docs/design/deploy-check.md.
const (
	BeginCheck  = "BeginCheck"
	PollHistory = "PollHistory"
	EndReplay   = "EndReplay"
)

// FencingToken is that of a replayed job. It is the lowest, so a store that checks it rejects the replay.
const FencingToken = 1

// Handlers is the request of BeginCheck, which a worker sends before it asks for jobs.
type Handlers struct {
	Handlers []Handler `json:"handlers"`
}

// Handler describes the handler of a kind.
type Handler struct {
	Kind      string `json:"kind"`
	Version   uint32 `json:"version"`
	Checkable bool   `json:"checkable"`
	// Workflow is the language of a workflow, and empty for a plain handler. A kind can have both.
	Workflow string `json:"workflow,omitempty"`
	// Language is that of a plain handler that records turns.
	Language string `json:"language,omitempty"`
}

// Poll is the request of PollHistory, which Go workers make instead of PollJobs.
type Poll struct {
	// Kinds are those of the plain handlers.
	Kinds     []string  `json:"kinds"`
	Workflows []Handler `json:"workflows,omitempty"`
}

// Assignment is the response of PollHistory. History is nil if the wait was over first.
type Assignment struct {
	History *journal.History `json:"history"`
	// StopAtLastCall keeps the handler from running the code after its last recorded call.
	StopAtLastCall bool `json:"stop_at_last_call"`
}

// Observation is the request of EndReplay: what a handler has done with a recorded job.
type Observation struct {
	JobID string `json:"job_id"`
	// Unreached has the recorded calls that it did not make.
	Unreached []journal.Path `json:"unreached"`
	// Stopped means that it had nothing left to replay, or could only wait.
	Stopped bool `json:"stopped"`
	// Renamed describes a value with a field that seems to have been renamed, if it has got one.
	Renamed string `json:"renamed"`

	// An SDK omits the other fields, because the endpoint has seen them in AdvanceJobs and FinishJobs.
	// A Go worker sends only Failure of them, unless it is of 0.7.0.

	// Pending has its calls without an outcome, which a real attempt would run, start or await.
	Pending []journal.Path `json:"pending"`
	// Returned means that it has succeeded, or continued as new.
	Returned bool     `json:"returned"`
	Failure  *Failure `json:"failure"`
}

// Failure has the fields of a JobFailure that matter to a check.
type Failure struct {
	Code    string         `json:"code"`
	Message string         `json:"message"`
	Snooze  bool           `json:"snooze"`
	Causes  []journal.Path `json:"causes"`
}
