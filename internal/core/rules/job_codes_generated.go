// Code generated from internal/tools/jobcodes/table.go by "make generate". DO NOT EDIT.

package rules

// Failure and warning codes that workers and the job API set.
const (
	// FailureHandler means that the handler or a step failed with an error that has no code.
	FailureHandler = "handler_failed"
	// FailurePanic means that the handler or a step panicked, or called runtime.Goexit.
	FailurePanic = "panic"
	// FailureCommandRejected means that the command of a shell job exited with 65, which rules out a
	// retry.
	FailureCommandRejected = "command_rejected"
	// FailureOutput means that a result, a progress value or the input for continue-as-new cannot be
	// stored, would lose data, or would not be the same in a replay. Or the background processes of a
	// shell job had to be killed.
	FailureOutput = "output_refused"
	// FailureInvalidResult means that the result of a step does not match its schema.
	FailureInvalidResult = "invalid_result"
	// FailureInvalidStep means that the handler makes a call that is invalid or cannot be replayed,
	// such as one name twice in a scope, too many children, or a call inside a step of a workflow. Or
	// a workflow has returned without awaiting a step or child, has sent a query outside a step, or
	// was to finish only an undo.
	FailureInvalidStep = "invalid_step"
	// FailureNoFailedJob means that a job of a failure handler's kind was submitted directly, so there
	// is no failure to handle.
	FailureNoFailedJob = "no_failed_job"
	// FailureCannotWait means that the job runs at most once and cannot be suspended, waits for a job
	// that needs its serial key, or had its suspension rejected by the cluster.
	FailureCannotWait = "cannot_wait"
	// FailureStepTimeout means that a step exceeded its timeout, and may have taken effect.
	FailureStepTimeout = "step_timeout"
	// FailureSignalTimeout means that no signal arrived within the timeout of a wait.
	FailureSignalTimeout = "signal_timeout"
	// FailureWorkflowTimeout means that a timeout in a workflow elapsed, and its error was not caught.
	FailureWorkflowTimeout = "workflow_timeout"
	// FailureNoAnswer means that a question expired before anyone answered it.
	FailureNoAnswer = "no_answer"
	// FailureInterrupted means that the handler gave up a step or wait, as in a timeout or a
	// cancellation, and the step may have taken effect.
	FailureInterrupted = "interrupted"
	// FailureCancelled means that a child was canceled, or the job whose result a client has
	// requested.
	FailureCancelled = "cancelled"
	// FailureAbandoned means that a child was abandoned, or the job whose result a client has
	// requested.
	FailureAbandoned = "abandoned"
	// FailureStepChanged means that the handler does not match the job's journal, as when a recorded
	// value no longer decodes or a name belongs to another kind of call.
	FailureStepChanged = "step_changed"
	// FailureReplayDiverged means that the replay of a strict job did not make a recorded call, gave
	// an agent a different prompt, or had no time to wait for a native timer; or the calls or
	// arguments of a workflow differed from those in its journal.
	FailureReplayDiverged = "replay_diverged"
	// FailureJournalOutdated means that a worker of release 0.7.0 or earlier began the job, and a
	// current worker cannot replay its journal exactly.
	FailureJournalOutdated = "journal_outdated"
	// FailureNotDeterministic means that the code of a workflow did I/O, took a lock, started a thread
	// or native timer, was woken from outside, or can never be woken.
	FailureNotDeterministic = "not_deterministic"
	// FailureReplayRestarted means that the handler's own timeouts kept firing during its replay.
	FailureReplayRestarted = "replay_restarted"
	// FailureUnsupported means that a call needs a feature that the cluster, or a Go worker's own
	// registry, lacks.
	FailureUnsupported = "unsupported"
	// FailureChildDeleted means that a child was deleted before its parent read its result.
	FailureChildDeleted = "child_deleted"
	// FailureSpawnDenied means that the worker's token may not use the kind of a child.
	FailureSpawnDenied = "spawn_denied"
	// FailureRateLimited means that a step failed and asked to pause one of its limit keys, as after a
	// provider's 429.
	FailureRateLimited = "rate_limited"
	// FailureIncompleteResponse means that the response of a model was cut off, or ended in an error.
	FailureIncompleteResponse = "incomplete_response"
	// FailureDatabaseUnavailable means that the worker cannot look for the result of a SQL step.
	FailureDatabaseUnavailable = "database_unavailable"
	// FailureValueLost means that the value store has lost or changed a large input or result of the
	// job.
	FailureValueLost = "value_lost"
	// FailureRequestTooLarge means that a proxy between the worker and the cluster has rejected an
	// outcome for its size.
	FailureRequestTooLarge = "request_too_large"
	// FailureRequestRefused means that a proxy or firewall kept rejecting a request while it let
	// others through, or the lease check of a SQL step in Python was rejected.
	FailureRequestRefused = "request_refused"
	// WarningValueChanged means that a value changes in a way that may be harmless, as when a time
	// zone becomes its offset. Or after `release --lenient`, it is different in each replay.
	WarningValueChanged = "value_changed"
	// WarningStepDropped means that a call did not start because its job or context was canceled, or
	// was left behind by a job that failed anyway. Or a plain job has returned before a call had run
	// or failed.
	WarningStepDropped = "step_dropped"
	// WarningStepHung means that a step keeps running although its timeout has passed, its handler has
	// returned, or its workflow has given it up. Or a task keeps waiting after its workflow has ended.
	WarningStepHung = "step_hung"
	// WarningWorkflowBlocked means that the code of a workflow has run for seconds without waiting for
	// a call.
	WarningWorkflowBlocked = "workflow_blocked"
	// WarningWorkflowReplays means that one worker has replayed over 10,000 calls of a workflow.
	WarningWorkflowReplays = "workflow_replays"
	// WarningStaleKey means that a goroutine or task that a step had left behind has read that step's
	// idempotency key.
	WarningStaleKey = "stale_key"
	// WarningCleanupFailed means that the cleanup of a canceled job, or a cleanup block of a workflow,
	// failed or was cut short.
	WarningCleanupFailed = "cleanup_failed"
	// WarningReplayTimeout means that the replay of a lenient or canceled job stopped waiting for a
	// recorded call or a native timer, and proceeded.
	WarningReplayTimeout = "replay_timeout"
	// WarningNestedTimeouts means that several native timeouts fired around one call, so a replay may
	// take another path.
	WarningNestedTimeouts = "nested_timeouts"
	// WarningUnorderedStart means that coroutines were passed in a set or generator, and asyncio
	// starts them in another order in each replay.
	WarningUnorderedStart = "unordered_start"
	// WarningSignalUnread means that a wait has taken a signal whose value the handler never read. In
	// a workflow, a loser of a race that would take the signal of a later wait fails the job instead.
	WarningSignalUnread = "signal_unread"
	// WarningSignalDropped means that a wait has taken a signal while a later wait for it was open. In
	// a workflow, a known loser of a race fails the job instead.
	WarningSignalDropped = "signal_dropped"
	// WarningOpenTransaction means that a step wrote while another job had a transaction open on a
	// shared connection. Or after `release --lenient`, a step or wait was inside a transaction, which
	// otherwise fails the job.
	WarningOpenTransaction = "open_transaction"
	// WarningPauseDenied means that a limit key was not paused, because the error did not come from a
	// step with that key.
	WarningPauseDenied = "pause_denied"
	// WarningUsageDropped means that usage is not counted, because it was reported after its step had
	// finished, or in another async context.
	WarningUsageDropped = "usage_dropped"
	// WarningUsageRounded means that a step has reported a fraction of a unit, which was rounded up.
	WarningUsageRounded = "usage_rounded"
	// WarningAnswerUnchecked means that a question has no schema, so an answer such as "no" could pass
	// for an approval.
	WarningAnswerUnchecked = "answer_unchecked"
	// WarningAgentChanged means that the replay of an agent proceeded with another prompt or other
	// names than its record, because the job is lenient or canceled, or its step was retried.
	WarningAgentChanged = "agent_changed"
	// WarningCallbackNotDurable means that each replay calls a function of an agent again, because
	// that function cannot be a step.
	WarningCallbackNotDurable = "callback_not_durable"
	// WarningAbortIgnored means that a tool returned after its signal was aborted, and its output was
	// recorded.
	WarningAbortIgnored = "abort_ignored"
)
