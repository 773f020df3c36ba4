// Package work submits and runs durable background jobs on a Holdfast cluster, with retries, cron
// schedules and checkpointed steps.
//
// Register a handler for each kind of job with [Handle], start the [Worker], and enqueue jobs with
// [Submit]. Inputs and results are your own types, stored as JSON:
//
//	w := work.NewWorker(c)
//	work.Handle(w, "email", func(ctx context.Context, run *work.Run, in Email) (Receipt, error) {
//		return send(ctx, in)
//	})
//	go w.Run(ctx)
//	job, err := work.Submit(ctx, c, "email", Email{To: "ann@example.com"}, work.ID("email-1"))
//	…
//	receipt, err := work.Await[Receipt](ctx, c, job.ID)
//
// The cluster stores all of a job's state, so a worker can crash without losing a job. Every job is
// a process in the registry, so package [client] and the holdfast CLI work on jobs too.
//
// # At-least-once execution
//
// A job finishes exactly once, with one result, but its handler may run several times: after an
// error, after a suspension, and when its worker crashes or loses its lease. Handlers must
// therefore be idempotent. A job submitted with [Once] is started at most once instead, and may
// finish without a result. [ID] makes the submission itself idempotent.
//
// # Retries and timeouts
//
// A handler that returns an error or panics is retried with exponential backoff: see [Attempts] and
// [Backoff]. It can return [Fail] to fail the job permanently, [Retry] to choose the delay, or
// [Snooze] to postpone the job without using up an attempt. [AttemptTimeout] limits one attempt,
// and [Timeout] the whole job. [Await] reports a job that did not succeed as a [*Failure].
//
// # Durable execution
//
// [Do] runs a function as a step and checkpoints its outcome in the job's journal. When the handler
// is replayed, the step returns the recorded outcome instead of running again. [Timer], [OnSignal]
// and [Question] suspend the job without holding a worker.
//
// Register a handler that has all its I/O in steps with [HandleWorkflow]. A workflow must be deterministic
// between its calls. Its branches ([Go]), timeouts ([WithTimeout]) and cancellation replay
// exactly, whatever the timing. A [HandlerVersion] lets its code change while jobs are in flight.
//
// A plain job, whose handler is registered with [Handle], has the same calls and replays them in the same
// way. It may also do I/O between them, which runs again in every replay.
//
// # Child jobs
//
// [Spawn] starts a child job, which is canceled when its parent is canceled or finishes. [All] and
// [Settle] wait for many futures, and [Select] for the first. [CleanupTimeout] lets a canceled job
// undo its effects.
//
// # Scheduling and limits
//
// [Schedule] creates jobs from a cron expression. [After] and [NotBefore] delay a single job,
// [Priority] moves it ahead in the queue, and [LimitKeys] subjects it to cluster-wide concurrency
// and rate limits.
//
// # Cancellation and graceful shutdown
//
// A handler must return when its context is canceled. Nothing can stop it from outside, but once it
// has lost its lease, its writes to the job are rejected. [Cancel] cancels one job. To shut a
// worker down gracefully, cancel the context of [Worker.Run] and wait for it to return.
//
// # Observability and testing
//
// [Status], [List] and [Watch] read jobs, including what a handler reports with [Run.Progress].
// [WithMiddleware], [WithObserver] and [WithLogger] are the hooks for tracing, metrics and logs.
// Package [github.com/holdfast-registry/holdfast/work/worktest] tests handlers without a cluster.
package work
