// Package fsm is Holdfast's deterministic replicated state machine. It defines the commands and
// their encoding, the state, the function that applies a Raft log entry ([Machine.Apply]), and the
// snapshot format.
//
// # Determinism
//
// Applying an entry depends only on the state and the entry. The package uses no clock, randomness,
// I/O, map iteration, floating point or goroutines. Whatever needs those is computed on the leader
// before the command is proposed (see package decide) and recorded in the command.
//
// A rejected command is an ordinary [Result]. An entry that cannot be decoded is a fatal error that
// stops the node, because a replica that diverges is worse than one that is down.
//
// # Log entries
//
// A log entry is a batch of commands, and its header records the term in which they were decided.
// The whole entry is rejected unless Raft committed it in that same term and the term's [Takeover]
// has been applied, so a deposed leader's decisions can never take effect later.
// log_entry_codec.go describes the byte layout.
//
// # Files
//
// Start with applyEntry in apply.go. A command's type and its apply method are in the file of its
// topic. For example, lease.go has [ClaimProcessLease], and grantLease, which issues fencing tokens.
//
// The machine:
//
//   - Applying entries: machine.go, apply.go, command.go, error_messages.go
//   - The state and its size in memory: state.go, btree.go, memory_estimate.go
//   - Encoding and storage formats: log_entry_codec.go, msgpack*.go, format.go
//   - Snapshots and backups: snapshot*.go, backup*.go
//   - Takeovers, members and the clock: cluster_commands.go, standby.go, leader_history.go,
//     skip_time.go
//   - Recovery from data loss: accept_data_loss.go, disaster_recovery.go
//   - Deduplication of retried writes: client_session.go, request_fingerprint.go, response_cache.go
//   - Batches: atomic_batch.go, similar_registration.go
//   - Bearer tokens and sign-in: auth.go, people.go
//
// The process registry:
//
//   - Processes, and the check of a write's fence: process.go, process_row.go, process_update.go
//   - Leases and fencing tokens: lease.go, lease_holders.go, pruned_lease.go
//   - Locks: lock.go, lock_bound.go, lock_query.go, lock_recovery.go, temporary_lock.go
//   - Event logs and wakes: process_event*.go
//   - Handle grants: handle_grant.go
//   - Queries and statistics: process_filter.go, search.go, pagination.go, needs_attention.go,
//     job_stats.go
//   - Retention and archiving: prune.go, retention*.go, archive*.go
//
// Jobs and workflows:
//
//   - Dispatch order: queue.go, subqueue.go, round_robin.go, started_first.go
//   - Matching jobs to workers: handler_version*.go, workflow_dispatch.go, journal_dispatch.go
//   - Completing many jobs in one write: batch_completion.go
//   - Retries, timeouts and failures: retries_and_timeouts.go, crash_isolation.go,
//     step_failures.go, failure_handler.go
//   - Suspension, signals and questions: suspend.go, provisional_suspension.go,
//     signal_or_register.go, open_question*.go, question_approvers.go
//   - Child jobs and cancellation: tree.go, child_wait.go, finished_children.go, lineage.go,
//     cancellation.go
//   - Continuing, restarting and copying jobs: process_generation*.go, continue_as_new.go,
//     retry_copy*.go, bulk_operation*.go
//   - Unique, debounce and serial keys: key_*.go, reliance.go
//   - Concurrency limits, rate limits and fairness: concurrency_limit*.go, rate_window.go,
//     share.go, starvation.go, reservation.go
//   - Permits and budgets of steps: permit*.go, budget*.go
//   - Cron schedules: schedule*.go
//   - Output streams: stream*.go
//   - Large values: large_value.go, moved_result.go
//   - Transactional outboxes: outbox*.go
//
// # Terms in identifiers
//
//   - life: a generation of a process
//   - refusal: the error with which a command is rejected
//   - answer: a response, cached in a client session
//   - word: a history ID (see [History]), or an enum value
//   - line, turn: a sub-queue, and its round-robin position
//   - parked, ended: suspended, finished
package fsm
