# Code generated from internal/tools/jobcodes/table.go by "make generate". DO NOT EDIT.
"""The failure and warning codes of jobs. docs/reference/job-codes.md explains each."""

from typing import Final

__all__ = [
    "ABANDONED",
    "ABORT_IGNORED",
    "AGENT_CHANGED",
    "ANSWER_UNCHECKED",
    "ATTEMPT_TIMEOUT",
    "BUDGET_EXHAUSTED",
    "CALLBACK_NOT_DURABLE",
    "CANCELLED",
    "CANNOT_WAIT",
    "CHILD_DELETED",
    "CLEANUP_FAILED",
    "COMMAND_REJECTED",
    "DATABASE_UNAVAILABLE",
    "ESTIMATE_TOO_LARGE",
    "HANDLER_FAILED",
    "HOLDER_DIED",
    "INCOMPLETE_RESPONSE",
    "INTERRUPTED",
    "INVALID_RESULT",
    "INVALID_STEP",
    "JOURNAL_OUTDATED",
    "LEASE_EXPIRED",
    "NESTED_TIMEOUTS",
    "NOT_DETERMINISTIC",
    "NO_ANSWER",
    "NO_FAILED_JOB",
    "OPEN_TRANSACTION",
    "OUTCOME_UNKNOWN",
    "OUTPUT_REFUSED",
    "PANIC",
    "PAUSE_DENIED",
    "RATE_LIMITED",
    "REPLAY_DIVERGED",
    "REPLAY_RESTARTED",
    "REPLAY_TIMEOUT",
    "REQUEST_REFUSED",
    "REQUEST_TOO_LARGE",
    "SERIAL_DEADLOCK",
    "SIGNAL_DROPPED",
    "SIGNAL_TIMEOUT",
    "SIGNAL_UNREAD",
    "SPAWN_DENIED",
    "STALE_KEY",
    "STEP_CHANGED",
    "STEP_DROPPED",
    "STEP_HUNG",
    "STEP_TIMEOUT",
    "TIMEOUT",
    "UNORDERED_START",
    "UNSUPPORTED",
    "USAGE_DROPPED",
    "USAGE_ROUNDED",
    "VALUE_CHANGED",
    "VALUE_LOST",
    "WORKFLOW_BLOCKED",
    "WORKFLOW_REPLAYS",
    "WORKFLOW_TIMEOUT",
]

HANDLER_FAILED: Final = "handler_failed"
PANIC: Final = "panic"
COMMAND_REJECTED: Final = "command_rejected"
OUTPUT_REFUSED: Final = "output_refused"
INVALID_RESULT: Final = "invalid_result"
INVALID_STEP: Final = "invalid_step"
NO_FAILED_JOB: Final = "no_failed_job"
CANNOT_WAIT: Final = "cannot_wait"
STEP_TIMEOUT: Final = "step_timeout"
ATTEMPT_TIMEOUT: Final = "attempt_timeout"
TIMEOUT: Final = "timeout"
SIGNAL_TIMEOUT: Final = "signal_timeout"
WORKFLOW_TIMEOUT: Final = "workflow_timeout"
NO_ANSWER: Final = "no_answer"
INTERRUPTED: Final = "interrupted"
CANCELLED: Final = "cancelled"
ABANDONED: Final = "abandoned"
OUTCOME_UNKNOWN: Final = "outcome_unknown"
LEASE_EXPIRED: Final = "lease_expired"
HOLDER_DIED: Final = "holder_died"
STEP_CHANGED: Final = "step_changed"
REPLAY_DIVERGED: Final = "replay_diverged"
JOURNAL_OUTDATED: Final = "journal_outdated"
NOT_DETERMINISTIC: Final = "not_deterministic"
REPLAY_RESTARTED: Final = "replay_restarted"
UNSUPPORTED: Final = "unsupported"
CHILD_DELETED: Final = "child_deleted"
SPAWN_DENIED: Final = "spawn_denied"
SERIAL_DEADLOCK: Final = "serial_deadlock"
RATE_LIMITED: Final = "rate_limited"
BUDGET_EXHAUSTED: Final = "budget_exhausted"
ESTIMATE_TOO_LARGE: Final = "estimate_too_large"
INCOMPLETE_RESPONSE: Final = "incomplete_response"
DATABASE_UNAVAILABLE: Final = "database_unavailable"
VALUE_LOST: Final = "value_lost"
REQUEST_TOO_LARGE: Final = "request_too_large"
REQUEST_REFUSED: Final = "request_refused"
VALUE_CHANGED: Final = "value_changed"
STEP_DROPPED: Final = "step_dropped"
STEP_HUNG: Final = "step_hung"
WORKFLOW_BLOCKED: Final = "workflow_blocked"
WORKFLOW_REPLAYS: Final = "workflow_replays"
STALE_KEY: Final = "stale_key"
CLEANUP_FAILED: Final = "cleanup_failed"
REPLAY_TIMEOUT: Final = "replay_timeout"
NESTED_TIMEOUTS: Final = "nested_timeouts"
UNORDERED_START: Final = "unordered_start"
SIGNAL_UNREAD: Final = "signal_unread"
SIGNAL_DROPPED: Final = "signal_dropped"
OPEN_TRANSACTION: Final = "open_transaction"
PAUSE_DENIED: Final = "pause_denied"
USAGE_DROPPED: Final = "usage_dropped"
USAGE_ROUNDED: Final = "usage_rounded"
ANSWER_UNCHECKED: Final = "answer_unchecked"
AGENT_CHANGED: Final = "agent_changed"
CALLBACK_NOT_DURABLE: Final = "callback_not_durable"
ABORT_IGNORED: Final = "abort_ignored"
