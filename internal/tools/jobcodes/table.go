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
		remedy: "Read its message and traceback in `holdfast job get`. It is [retried](../guides/retries-and-timeouts.md) while it has attempts left. No retry repeats a failed step that a workflow has caught: that needs [`--rerun`](../guides/repairing-workflows.md#rerun-a-failure-that-the-workflow-caught)",
	}, {
		name: "panic", only: "Go",
		cause:  "the handler or a step panicked, or called runtime.Goexit",
		remedy: "The message has the stack. It is retried like any other error",
	}, {
		name: "command_rejected", only: "shell jobs",
		cause:  "the command of a shell job exited with 65, which rules out a retry",
		remedy: "The message has the end of its stderr. Correct the command and continue the job, or submit a new job with another input",
	}, {
		name: "output_refused", goName: "Output",
		cause:  "a result, a progress value or the input for continue-as-new cannot be stored, would lose data, or would not be the same in a replay. Or the background processes of a shell job had to be killed",
		remedy: "It is not retried. Return a smaller value, or one that [survives JSON](../spec/json-conversions.md), and continue the job. A shell job must `wait` for its background processes",
	}, {
		name: "invalid_result", only: "TypeScript",
		cause:  "the result of a step does not match its schema",
		remedy: "Correct the function or the schema. The step is retried while it has attempts left",
	}, {
		name:   "invalid_step",
		cause:  "the handler makes a call that is invalid or cannot be replayed, such as one name twice in a scope, too many children, or a call inside a step of a workflow. Or a workflow has returned without awaiting a step or child, has sent a query outside a step, or was to finish only an undo",
		remedy: "It is not retried. Change the code as the message says, and continue the job",
	}, {
		name:   "no_failed_job",
		cause:  "a job of a failure handler's kind was submitted directly, so there is no failure to handle",
		remedy: "It is not retried. Name the kind in the option `on_failure` of another job instead",
	}, {
		name:   "cannot_wait",
		cause:  "the job runs at most once and cannot be suspended, waits for a job that needs its serial key, or had its suspension rejected by the cluster",
		remedy: "Only a rejected suspension is retried. Otherwise submit a job without the option `once`, whose effects are [at-most-once steps](../guides/steps-and-signals.md#at-most-once-steps), or give the awaited job another serial key",
	}},
}, {
	title: "Timeouts, cancellations and crashes",
	codes: []code{{
		name:   "step_timeout",
		cause:  "a step exceeded its timeout, and may have taken effect",
		remedy: "Lengthen the timeout, and pass the step's [idempotency key](../guides/idempotency.md) to the service that it calls. The step is retried while it has attempts left",
	}, {
		name: "attempt_timeout", inRegistry: true,
		cause:  "an attempt exceeded the job's attempt timeout",
		remedy: "Lengthen that timeout, or split the work into steps, so that a retry does not repeat all of it. The job is retried while it has attempts left",
	}, {
		name: "timeout", inRegistry: true,
		cause:  "the job exceeded its total timeout, which includes its time in the queue and in waits",
		remedy: "It is not retried, but you can continue the job, which starts the same timeout again. To lengthen that, then run `holdfast process update ID --total-timeout DURATION`",
	}, {
		name: "signal_timeout", only: "Python",
		cause:  "no signal arrived within the timeout of a wait",
		remedy: "Catch `TimeoutError` around the wait, or the job fails without a retry. To wait again, continue the job. A plain job needs `--from 'NAME timeout'`, where NAME is the signal's",
	}, {
		name:   "workflow_timeout",
		cause:  "a timeout in a workflow elapsed, and its error was not caught",
		remedy: "Handle `TimeoutError` (in Go, `context.DeadlineExceeded`), or the job fails without a retry. A continue starts the timeout again",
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
		cause:  "a child was canceled, or the job whose result a client has requested",
		remedy: "Continue the job, which also resumes such a child. A job that was itself canceled stores no code, so list those with `--status cancelled`",
	}, {
		name:   "abandoned",
		cause:  "a child was abandoned, or the job whose result a client has requested",
		remedy: "Its owner has died or an operator has given it up, and its work may have taken effect. Check that before you run it again",
	}, {
		name: "outcome_unknown", inRegistry: true,
		cause:  "an at-most-once step has started without recording an outcome, and may have taken effect",
		remedy: "It is not retried. Ask the other system what happened, before you [run the step again](../guides/steps-and-signals.md#at-most-once-steps) by continuing the job with `--include-once`",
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
		remedy: "The attempt is retried, so roll back, or [keep the old code for these jobs](../guides/deploying-new-code.md). After a restore, see [SQL steps that fail](../operations/backup-and-restore.md#sql-steps-that-fail-with-step_changed)",
	}, {
		name:   "replay_diverged",
		cause:  "the replay of a strict job did not make a recorded call, gave an agent a different prompt, or had no time to wait for a native timer; or the calls or arguments of a workflow differed from those in its journal",
		remedy: "[Raise the version and branch on it, or roll back](../operations/troubleshooting.md#a-replay-diverges). It is retried with backoff, without using attempts. As a warning, it means that a workflow proceeded: it is lenient, it had other arguments or items under another version, or a Python argument has gained fields with defaults",
	}, {
		name:   "journal_outdated",
		cause:  "a worker of release 0.7.0 or earlier began the job, and a current worker cannot replay its journal exactly",
		remedy: "The job uses no attempt, and goes only to workers of 0.7.0: [keep one running](../operations/upgrades.md#drain-the-jobs-that-need-an-old-worker) until such jobs have finished. After a fix of the code, `holdfast job release` lets a current worker try again. With `--lenient`, that worker finishes the job by the names of its calls",
	}, {
		name:   "not_deterministic",
		cause:  "the code of a workflow did I/O, took a lock, started a thread or native timer, was woken from outside, or can never be woken",
		remedy: "The message names the line. Move that work into a step, and deploy. The job is retried with backoff, without using attempts",
	}, {
		name:   "replay_restarted",
		cause:  "the handler's own timeouts kept firing during its replay",
		remedy: "Move delays into steps, lengthen the timeouts, or reduce the load on the worker. The job is retried with backoff, without using attempts",
	}, {
		name:   "unsupported",
		cause:  "a call needs a feature that the cluster, or a Go worker's own registry, lacks",
		remedy: "[Upgrade](../operations/upgrades.md) the cluster, or [embed the client](../guides/jobs-and-workers.md#go-packages) in your wrapper. The attempt is retried",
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
		remedy: "Give the worker a token with that kind. The attempt is retried",
	}, {
		name: "serial_deadlock", inRegistry: true,
		cause:  "a child was not run, because the holder of its serial key waits for the key of one of the child's ancestors",
		remedy: "Take serial keys in the same order in all trees, or detach the child and do not wait for it",
	}, {
		name:   "rate_limited",
		cause:  "a step failed and asked to pause one of its limit keys, as after a provider's 429",
		remedy: "The step is retried after the pause, while it has attempts left. If that is frequent, lower the key's [rate](../guides/concurrency-and-rate-limits.md)",
	}, {
		name: "budget_exhausted", inRegistry: true,
		cause:  "a step was denied its permit, because a budget does not cover it",
		remedy: "It is not retried. [Raise the budget](../operations/troubleshooting.md#a-budget-is-exhausted), and continue the job",
	}, {
		name: "estimate_too_large", inRegistry: true,
		cause:  "the estimate of a step exceeds a whole unit rate, so the step could never start",
		remedy: "It is not retried. Raise the key's `--unit-rate` with `holdfast limit set` or lower the estimate, and continue the job",
	}},
}, {
	title: "Other systems",
	codes: []code{{
		name: "incomplete_response", only: "Python, TypeScript",
		cause:  "the response of a model was cut off, or ended in an error",
		remedy: "The request is retried. As a warning, it means that a response had an unknown finish reason",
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
		remedy: "[Raise the proxy's limit](../operations/troubleshooting.md#a-workers-requests-are-rejected). The attempt is retried, and the step whose outcome was rejected runs again",
	}, {
		name: "request_refused", only: "Python, TypeScript",
		cause:  "a proxy or firewall kept rejecting a request while it let others through, or the lease check of a SQL step in Python was rejected",
		remedy: "Exempt `/api/v1/` from the proxy's rules. The attempt is retried",
	}},
}, {
	title:        "Warnings",
	introduction: "A warning does not stop its job. `holdfast job get` shows its message, and its code is in the worker's log and in `holdfast job history`. The filter `--code` does not match warnings, and those of the cluster, such as that of unread signals, have no code.",
	areWarnings:  true,
	codes: []code{{
		name:   "value_changed",
		cause:  "a value changes in a way that may be harmless, as when a time zone becomes its offset. Or after `release --lenient`, it is different in each replay",
		remedy: "Store times in UTC, use a type that [survives JSON](../spec/json-conversions.md), and generate IDs and times in a step",
	}, {
		name:   "step_dropped",
		cause:  "a call did not start because its job or context was canceled, or was left behind by a job that failed anyway. Or a plain job has returned before a call had run or failed",
		remedy: "Wait for every call before the function returns. After a cancellation, make the call in a cleanup",
	}, {
		name:   "step_hung",
		cause:  "a step keeps running although its timeout has passed, its handler has returned, or its workflow has given it up. Or a task keeps waiting after its workflow has ended",
		remedy: "Make the function obey its context or signal, and give the job an attempt timeout",
	}, {
		name:   "workflow_blocked",
		cause:  "the code of a workflow has run for seconds without waiting for a call",
		remedy: "In Python and Go, the worker's log has the stack. Move blocking calls and long computations into a step",
	}, {
		name:   "workflow_replays",
		cause:  "one worker has replayed over 10,000 calls of a workflow",
		remedy: "[Keep the workflow in memory](../guides/workflows.md#long-workflows), or continue as new",
	}, {
		name: "stale_key", only: "Go, Python",
		cause:  "a goroutine or task that a step had left behind has read that step's idempotency key",
		remedy: "Read the key in the step's function, and pass it on",
	}, {
		name:   "cleanup_failed",
		cause:  "the cleanup of a canceled job, or a cleanup block of a workflow, failed or was cut short",
		remedy: "In a workflow, [finish the failed undo](../guides/repairing-workflows.md#finish-a-failed-undo). Otherwise, check what the job has left behind, and undo that by hand",
	}, {
		name:   "replay_timeout",
		cause:  "the replay of a lenient or canceled job stopped waiting for a recorded call or a native timer, and proceeded",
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
		cause:  "a wait has taken a signal whose value the handler never read. In a workflow, a loser of a race that would take the signal of a later wait fails the job instead",
		remedy: "Race waits with `run.select`. TypeScript reports a lost signal as `signal_dropped`",
	}, {
		name: "signal_dropped", only: "TypeScript",
		cause:  "a wait has taken a signal while a later wait for it was open. In a workflow, a known loser of a race fails the job instead",
		remedy: "Race waits with `run.select`, or use `timeoutMs`. Python reports a lost signal as `signal_unread`",
	}, {
		name: "open_transaction", only: "Python",
		cause:  "a step wrote while another job had a transaction open on a shared connection. Or after `release --lenient`, a step or wait was inside a transaction, which otherwise fails the job",
		remedy: "Begin and commit the transaction inside one step, or use a [SQL step](../guides/sql-transactions.md)",
	}, {
		name: "pause_denied", only: "Python, TypeScript",
		cause:  "a limit key was not paused, because the error did not come from a step with that key",
		remedy: "Raise `PauseKey` in a step that has the key among its limit keys. In Go, this warning has no code",
	}, {
		name: "usage_dropped", only: "Python, TypeScript",
		cause:  "usage is not counted, because it was reported after its step had finished, or in another async context",
		remedy: "Report it before the step's function returns. In TypeScript, pass the step's argument to `run.reportUsage`",
	}, {
		name: "usage_rounded", only: "Python, TypeScript",
		cause:  "a step has reported a fraction of a unit, which was rounded up",
		remedy: "Report whole numbers of a smaller unit, such as `microdollars`",
	}, {
		name: "answer_unchecked", only: "TypeScript",
		cause:  "a question has no schema, so an answer such as \"no\" could pass for an approval",
		remedy: "Pass `schema: Boolean` or a validator to `run.ask`",
	}, {
		name: "agent_changed", only: "Python, TypeScript",
		cause:  "the replay of an agent proceeded with another prompt or other names than its record, because the job is lenient or canceled, or its step was retried",
		remedy: "Keep the old prompt and the names of agents and tools for jobs in flight, and build a prompt that varies in a step",
	}, {
		name: "callback_not_durable", only: "Python",
		cause:  "each replay calls a function of an agent again, because that function cannot be a step",
		remedy: "Put its effects into a `run.step`",
	}, {
		name: "abort_ignored", only: "TypeScript",
		cause:  "a tool returned after its signal was aborted, and its output was recorded",
		remedy: "Throw instead, if the tool's work is not done",
	}},
}}
