package registry

import "context"

// Workers tells which workers are connected. The leader keeps the list in memory and does not
// replicate it, so a new leader learns of the workers as they call. Implementations are safe for
// concurrent use. See spec 5.51.
type Workers interface {
	// ListWorkers returns the workers that are polling with [Queue.ClaimNext], are running a
	// process, or have called within the last 90 seconds. A caller that is restricted to some kinds
	// sees only those kinds and their workers.
	//
	// Errors: InvalidArgument, TooLarge.
	ListWorkers(ctx context.Context, query WorkerQuery) (WorkerList, error)

	// ReportWorker is a heartbeat that adds details to a worker's entry in the list. It is optional,
	// writes nothing to the log, and has no effect on dispatch. Repeat it every 15 seconds.
	//
	// Errors: InvalidArgument, TooLarge, NotLeader, NoLeader.
	ReportWorker(ctx context.Context, report WorkerReport) error
}

// WorkerReport is what a worker says about itself.
type WorkerReport struct {
	// Owner and Kinds are those of the worker's claims. The incarnation may differ.
	Owner LeaseOwnerIdentity `json:"owner"`
	Kinds []string           `json:"kinds,omitempty"`
	// Host is the hostname, and Version the version of the client library. Each has at most
	// [MaxIDBytes] bytes.
	Host    string `json:"host,omitempty"`
	Version string `json:"version,omitempty"`
	// Slots is how many processes the worker can run at once.
	Slots uint32 `json:"slots,omitempty"`
	// Hung counts the handlers that have not returned, although their attempts are over.
	Hung uint32 `json:"hung,omitempty"`
	// AwaitsFormat means that the worker claims no plain job, because the cluster's storage format is
	// too old for [ClaimNextRequest.Language].
	AwaitsFormat bool `json:"awaits_format,omitempty"`
}

// WorkerQuery holds the arguments of [Workers.ListWorkers].
type WorkerQuery struct {
	// Kind, if set, restricts the result to that kind and the workers that accept it.
	Kind string `json:"kind,omitempty"`
	// Limit is the maximum number of workers to return. 0 means as many as fit in a response.
	Limit uint32 `json:"limit,omitempty"`
}

// WorkerList is the result of [Workers.ListWorkers].
type WorkerList struct {
	// Workers is sorted by name. Total also counts those that did not fit.
	Workers []Worker `json:"workers"`
	Total   uint64   `json:"total"`
	// Complete is false while workers, or some of their kinds, may be missing: for 90 seconds after
	// an election or an overflow of the list, while a busy worker is known only from its leases, and
	// on a follower.
	Complete bool `json:"complete"`
	// Unserved counts the processes of the kinds that have ready or waiting processes and that no
	// worker has asked for, for the first [MaxWorkCounts] such kinds. It is empty unless Complete.
	Unserved []WorkCount `json:"unserved,omitempty"`
	// Unmatched is like Unserved for the kinds that have workers. It counts, in Ready, the processes that
	// need a newer client library than any worker with their handler version has.
	Unmatched []WorkCount `json:"unmatched,omitempty"`
	// WithHung counts the workers that have hung handlers, including those that did not fit.
	WithHung uint64 `json:"with_hung,omitempty"`
	// HandlerVersions has the versions in use, sorted by kind, workflow and version, for the kinds of which a job
	// or a worker has a version above 0. It ends after the kind with which it reaches [MaxWorkCounts].
	HandlerVersions []HandlerVersionCount `json:"handler_versions,omitempty"`
	// KindAllowed says whether the caller may use [WorkerQuery.Kind]. If not, this and other lists
	// omit the kind. It is nil without a kind or without authentication.
	KindAllowed *bool `json:"kind_allowed,omitempty"`
	// Outdated counts the workers that claim without [ClaimNextRequest.DerivesKeys].
	Outdated uint64 `json:"outdated,omitempty"`
	// Unreplayable counts the ready plain jobs whose journals no worker can replay. It is empty unless Complete.
	Unreplayable []JournalCount `json:"unreplayable,omitempty"`
}

// JournalCount counts the ready jobs of a kind that have a [ProcessRuns.Journal].
type JournalCount struct {
	Kind string `json:"kind"`
	// Language is the one that a claim must declare. It is empty for [JournalTrace].
	Language string `json:"language,omitempty"`
	Ready    uint64 `json:"ready"`
}

// HandlerVersionCount counts the jobs and workers that have one handler version of a kind. The jobs are
// those that [ProcessListFilter.HandlerVersion] selects.
type HandlerVersionCount struct {
	Kind       string `json:"kind"`
	Version    uint32 `json:"version"`
	Unfinished uint64 `json:"unfinished"`
	// Unsuccessful counts the retained jobs that have failed, or were canceled or abandoned. They keep
	// their version if they are continued.
	Unsuccessful uint64 `json:"unsuccessful"`
	// Workers counts the workers whose handlers have this version. It omits those from which the leader
	// has seen no claim.
	Workers uint64 `json:"workers"`
	// NeedsNewerWorker means that there are unfinished jobs, and that the kind has workers, all with lower
	// versions or another sort of handler. It is false unless [WorkerList.Complete].
	NeedsNewerWorker bool `json:"needs_newer_worker,omitempty"`
	// Workflow is the language of the workflow that has the version, or "" for a plain handler.
	Workflow string `json:"workflow,omitempty"`
}

// Worker describes a worker. Workers in one OS process that share an owner ID count as one.
type Worker struct {
	// Name is the owner ID of its leases.
	Name string `json:"name"`
	// Host, Version and Slots come from [Workers.ReportWorker], and are zero if unknown.
	Host    string `json:"host,omitempty"`
	Version string `json:"version,omitempty"`
	Slots   uint64 `json:"slots,omitempty"`
	// PID is 0 if the owner's liveness is opaque.
	PID uint32 `json:"pid,omitempty"`
	// Kinds lists the kinds that it asks for or is running, sorted. AllKinds means that it asks for
	// any kind.
	Kinds    []string `json:"kinds,omitempty"`
	AllKinds bool     `json:"all_kinds,omitempty"`
	// Running is the number of unfinished processes that it has leased. It exceeds Slots while the
	// worker prefetches.
	Running uint64 `json:"running"`
	// LastContactMs is the time since its last claim, renewal or report. It is nil if the worker is
	// known only from its leases.
	LastContactMs *uint64 `json:"last_contact_ms,omitempty"`
	// Hung is the latest [WorkerReport.Hung].
	Hung uint64 `json:"hung,omitempty"`
	// LastPollMs is the time since it last had a [Queue.ClaimNext] in flight, and 0 during one. A
	// worker with a free slot polls without a pause, so this grows as soon as one exits. It is nil
	// if the leader has seen no claim.
	LastPollMs *uint64 `json:"last_poll_ms,omitempty"`
	// HandlerVersions has the versions that its latest claims declared, sorted.
	HandlerVersions []HandlerVersion `json:"handler_versions,omitempty"`
	// Workflows has the workflows that they declared, sorted.
	Workflows []WorkflowHandler `json:"workflows,omitempty"`
	// Language is the [ClaimNextRequest.Language] that they declared.
	Language string `json:"language,omitempty"`
	// AwaitsFormat is the latest [WorkerReport.AwaitsFormat].
	AwaitsFormat bool `json:"awaits_format,omitempty"`
}
