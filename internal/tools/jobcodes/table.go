package main

// code is a row of the table. Its texts are Markdown, with links relative to docs/reference.
type code struct {
	// name is what jobs record. It is never changed or removed once it is released.
	name string
	// goName replaces the name in camel case, where a released constant differs from that.
	goName string
	// inRegistry puts the Go constant into package registry, instead of rules and work.
	inRegistry bool
	// only names the languages whose workers use the code, unless all do.
	only string
	// cause completes the sentence "The code means that …".
	cause  string
	remedy string
}

// group is a section of the reference page.
type group struct {
	title, introduction string
	areWarnings         bool
	codes               []code
}

var groups = []group{{
	title: "Failures of your code",
	codes: []code{{
		name: "handler_failed", goName: "Handler",
		cause:  "the handler or a step failed with an error that has no code",
		remedy: "Read its message and traceback in `holdfast job history`. It is [retried](../guides/retries-and-timeouts.md) while it has attempts left",
	}, {
		name: "panic", only: "Go",
		cause:  "the handler or a step panicked, or called runtime.Goexit",
		remedy: "The message has the stack. It is retried like any other error",
	}, {
		name: "command_rejected", only: "shell jobs",
		cause:  "the command of a shell job exited with 65, which rules out a retry",
		remedy: "The message has the end of its stderr. Correct the input, and submit a new job",
	}, {
		name: "output_refused", goName: "Output",
		cause:  "a result or a progress value cannot be stored, or would not be the same in a replay",
		remedy: "Return a smaller value, or one that [survives JSON](values.md), and continue the job",
	}, {
		name: "invalid_result", only: "TypeScript",
		cause:  "the result of a step does not match its schema",
		remedy: "Correct the function or the schema. The step is retried while it has attempts left",
	}, {
		name:   "invalid_step",
		cause:  "the handler uses steps in a way that cannot be replayed, such as one name twice in a scope",
		remedy: "Change the code as the message says, and continue the job",
	}, {
		name:   "cannot_wait",
		cause:  "the job cannot be suspended, because it runs at most once or the cluster rejected the suspension",
		remedy: "Submit a job that waits without the option `once`, and make its effects [at-most-once steps](../guides/steps-and-signals.md#at-most-once-steps)",
	}},
}, {
	title: "Timeouts, cancellations and crashes",
	codes: []code{{
		name:   "step_timeout",
		cause:  "a step exceeded its timeout, and may have taken effect",
		remedy: "Lengthen the timeout, and pass the step's [idempotency key](../guides/idempotency.md) to the service that it calls",
	}, {
		name: "attempt_timeout", inRegistry: true,
		cause:  "an attempt exceeded the job's attempt timeout",
		remedy: "Lengthen that timeout, or split the work into steps, so that a retry does not repeat all of it",
	}, {
		name: "timeout", inRegistry: true,
		cause:  "the job exceeded its total timeout",
		remedy: "That includes its time in the queue and in waits. Add workers or lengthen the timeout, and continue the job",
	}, {
		name: "signal_timeout", only: "Python",
		cause:  "no signal arrived within the timeout of a wait",
		remedy: "Catch `TimeoutError` around the wait",
	}, {
		name:   "no_answer",
		cause:  "a question expired before anyone answered it",
		remedy: "Catch the error, or continue the job, which asks again",
	}, {
		name:   "interrupted",
		cause:  "the handler gave up a step or wait, as in a timeout or a cancellation, and the step may have taken effect",
		remedy: "Catch the error where the handler gives the call up, because each replay gets it again",
	}, {
		name:   "cancelled",
		cause:  "the job or one of its children was canceled",
		remedy: "The message has the reason, if the caller gave one. `holdfast job retry` starts a copy",
	}, {
		name: "outcome_unknown", inRegistry: true,
		cause:  "an at-most-once step has started without recording an outcome, and may have taken effect",
		remedy: "Ask the other system what happened, before you [run the step again](../guides/steps-and-signals.md#at-most-once-steps)",
	}, {
		name: "lease_expired", inRegistry: true,
		cause:  "the worker did not renew its lease in time",
		remedy: "Look for a worker that crashed, ran out of memory, stalled or lost its network. The job is retried while it has attempts left",
	}, {
		name: "holder_died", inRegistry: true,
		cause:  "another worker on the same host found that the job's worker had exited",
		remedy: "Look in that worker's log for the crash. The job is retried while it has attempts left",
	}},
}, {
	title: "Replays and deploys",
	codes: []code{{
		name:   "step_changed",
		cause:  "the handler does not match the job's journal, as when a recorded value no longer decodes or a name belongs to another kind of call",
		remedy: "Roll back, or [keep the old code for these jobs](../guides/deploying-new-code.md). After a restore, see [SQL steps that fail](../operations/backup-and-restore.md#sql-steps-that-fail-with-step_changed)",
	}, {
		name:   "replay_diverged",
		cause:  "the replay of a strict job did not make a recorded call",
		remedy: "[Roll back, or make the job lenient](../operations/troubleshooting.md#a-replay-diverges). It is retried with backoff, without using attempts",
	}, {
		name:   "replay_restarted",
		cause:  "the handler's own timeouts kept firing during its replay",
		remedy: "Move delays into steps, lengthen the timeouts, or reduce the load on the worker. The job is retried with backoff, without using attempts",
	}, {
		name:   "unsupported",
		cause:  "a call has an option that the cluster cannot enforce until it is upgraded",
		remedy: "[Upgrade](../operations/upgrades.md) the nodes and the storage format",
	}},
}, {
	title: "Children, limits and budgets",
	codes: []code{{
		name:   "child_deleted",
		cause:  "a child was deleted before its parent read its result",
		remedy: "Retain detached children for longer than their parents wait",
	}, {
		name:   "spawn_denied",
		cause:  "the worker's token may not use the kind of a child",
		remedy: "Give the worker a token with that kind",
	}, {
		name: "serial_deadlock", inRegistry: true,
		cause:  "a child was not run, because the holder of its serial key waits for the key of one of the child's ancestors",
		remedy: "Take serial keys in the same order in all trees, or detach the child",
	}, {
		name:   "rate_limited",
		cause:  "a step has paused one of its limit keys, as after a provider's 429",
		remedy: "The step is retried after the pause. If that is frequent, lower the key's [rate](../guides/concurrency-and-rate-limits.md)",
	}, {
		name: "budget_exhausted", inRegistry: true,
		cause:  "a step was denied its permit, because a budget does not cover it",
		remedy: "[Raise the budget](../operations/troubleshooting.md#a-budget-is-exhausted), and continue the job",
	}, {
		name: "estimate_too_large", inRegistry: true,
		cause:  "the estimate of a step exceeds a whole unit rate, so the step could never start",
		remedy: "Raise the rate or lower the estimate, and continue the job",
	}},
}, {
	title: "Other systems",
	codes: []code{{
		name: "incomplete_response", only: "Python, TypeScript",
		cause:  "the response of a model was cut off, or ended in an error",
		remedy: "The request is retried. As a warning, it means that a job without a version [took a stream without a finish reason](agents.md)",
	}, {
		name:   "database_unavailable",
		cause:  "the worker cannot look for the result of a SQL step",
		remedy: "Restore the connection to the database, or create [its tables](../operations/outbox.md). The attempt is retried",
	}, {
		name:   "value_lost",
		cause:  "the value store has lost or changed a large input or result of the job",
		remedy: "[Restore the object](../operations/disaster-recovery.md#missing-large-values). The attempt is retried",
	}, {
		name:   "request_too_large",
		cause:  "a proxy between the worker and the cluster has rejected an outcome for its size",
		remedy: "[Raise the proxy's limit](../operations/troubleshooting.md#a-workers-requests-are-rejected)",
	}, {
		name: "request_refused", only: "Python, TypeScript",
		cause:  "a proxy or firewall kept rejecting a request for a whole lease TTL, while it let others through",
		remedy: "Exempt `/api/v1/` from its rules",
	}},
}, {
	title:        "Warnings",
	introduction: "A warning does not stop its job. It is in the worker's log and the job's history. Some, such as that of unread signals, have only a message.",
	areWarnings:  true,
	codes: []code{{
		name:   "value_changed",
		cause:  "a value loses or changes data when it is stored, or is different in each replay",
		remedy: "Use a type that [survives JSON](values.md), and generate IDs and times in a step",
	}, {
		name:   "step_dropped",
		cause:  "a call did not run or its failure was lost, because its function had returned or its job was canceled",
		remedy: "Wait for every call before the function returns. After a cancellation, make the call in a cleanup",
	}, {
		name:   "step_hung",
		cause:  "a step keeps running although its timeout has passed or its handler has returned",
		remedy: "Make the function obey its context or signal, and give the job an attempt timeout",
	}, {
		name: "stale_key", only: "Go, Python",
		cause:  "the idempotency key of a step was read after the step had finished",
		remedy: "Read the key in the step's function, and pass it on",
	}, {
		name:   "cleanup_failed",
		cause:  "the cleanup of a canceled job failed or was cut short",
		remedy: "Check what the job has left behind, and undo that by hand",
	}, {
		name:   "replay_timeout",
		cause:  "a lenient replay stopped waiting for a recorded call, and proceeded",
		remedy: "[Check the job's effects](../operations/troubleshooting.md#a-replay-times-out)",
	}, {
		name: "nested_timeouts", only: "Python",
		cause:  "several native timeouts fired around one call, so a replay may take another path",
		remedy: "Use the call's own timeout",
	}, {
		name: "unordered_start", only: "Python",
		cause:  "coroutines were passed in a set or generator, and asyncio starts them in another order in each replay",
		remedy: "Pass a list to `as_completed`, and tasks to `wait`",
	}, {
		name: "signal_unread", only: "Python",
		cause:  "a wait has taken a signal whose value the handler never read",
		remedy: "Race waits with `run.select`. TypeScript reports a lost signal as `signal_dropped`",
	}, {
		name: "signal_dropped", only: "TypeScript",
		cause:  "a wait that had lost a race has taken a signal",
		remedy: "Race waits with `run.select`, or use `timeoutMs`. Python reports a lost signal as `signal_unread`",
	}, {
		name: "open_transaction", only: "Python",
		cause:  "a step ran inside a database transaction, whose rollback would not undo the step's record",
		remedy: "Open the transaction inside the step, or use a [SQL step](../guides/sql-transactions.md)",
	}, {
		name: "pause_denied", only: "Python, TypeScript",
		cause:  "a limit key was not paused, because the error did not come from a step with that key",
		remedy: "Raise `PauseKey` in a step that has the key among its limit keys",
	}, {
		name: "usage_dropped", only: "Python, TypeScript",
		cause:  "usage was reported outside a running step, and is not counted",
		remedy: "Report it before the step's function returns",
	}, {
		name: "agent_changed", only: "Python, TypeScript",
		cause:  "the replay of an agent in a lenient job has another prompt or other tools than its record",
		remedy: "Keep the old prompt and tool names for jobs in flight, and build a prompt that varies in a step",
	}, {
		name: "callback_not_durable", only: "Python",
		cause:  "each replay calls a function of an agent again, because that function cannot be a step",
		remedy: "Put its effects into a `run.step`",
	}, {
		name: "toolset_not_durable", only: "Python",
		cause:  "each replay repeats the calls of a toolset that was added to a run of an agent",
		remedy: "Pass the toolset to `Agent`",
	}, {
		name: "abort_ignored", only: "TypeScript",
		cause:  "a tool returned after its signal was aborted, and its output was recorded",
		remedy: "Throw instead, if the tool's work is not done",
	}},
}}
