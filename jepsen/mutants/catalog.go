package mutants

import (
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// All returns the mutants that a fault-injection run must catch. See [Rules] for the others.
func All() []Mutant {
	return append([]Mutant{
		{
			Name: "fence_append", Breaks: "an append ignores its fence", Quick: true,
			Edits: []variant.Edit{{File: "fsm/process_event.go", Old: `checkFence(command, p, c.TerminalType)`, New: `(*registry.Error)(nil)`}},
			Run:   Run{"log", "none", 5 * time.Second, []check.Sentence{check.StaleIsRefused, check.FenceHolds, check.AnswersAgree}},
		},
		{
			Name: "fence_complete", Breaks: "a completion ignores its fence", Quick: true,
			Edits: []variant.Edit{{File: "fsm/process_event.go", Old: `checkFence(command, p, true)`, New: `(*registry.Error)(nil)`}},
			Run:   Run{"log", "none", 5 * time.Second, []check.Sentence{check.StaleIsRefused, check.AnswersAgree}},
		},
		{
			Name: "fencing_snapshot", Breaks: "snapshots omit the fencing token counter",
			Edits: []variant.Edit{{File: "fsm/snapshot.go", Old: `f.write(framePosition, &s.Position)`, New: `position := s.Position; position.Fencing = 0; f.write(framePosition, &position)`}},
			Run:   Run{"lease", "snapshot,kill", 10 * time.Second, []check.Sentence{check.TokensGrow, check.TokensAreUnique, check.ReplicasAgree, check.AnswersAgree}},
		},
		{
			Name: "leaderless_time", Breaks: "a takeover adds its clock advance to lease time", Quick: true,
			Edits: []variant.Edit{{File: "fsm/apply.go", Old: `if !takeover {`, New: `if true {`}},
			Run:   Run{"lease", "clock", 6 * time.Second, []check.Sentence{check.NoEarlyEnd, check.LeasesOutlive}},
		},
		{
			Name: "clock_back", Breaks: "an entry with an earlier timestamp moves the clock back",
			Edits: []variant.Edit{{File: "fsm/apply.go", Old: `s.ClockMs = max(s.ClockMs, stampMs)`, New: `s.ClockMs = stampMs`}},
			Run:   Run{"mixed", "clock", 10 * time.Second, []check.Sentence{check.ClocksGrow, check.RealTimeOrder}},
		},
		{
			Name: "term_check", Breaks: "an entry decided in an earlier term is applied",
			Edits: []variant.Edit{{File: "fsm/apply.go", Old: `refused := e.Term != term || (!takeover && s.TakeoverTerm != term)`, New: `refused := false`}},
			Run:   Run{"lease", "linger", 15 * time.Second, []check.Sentence{check.NoEarlyEnd, check.LeasesOutlive}},
		},
		{
			Name: "sessions_off", Breaks: "a retried write in a client session is applied again",
			Edits: []variant.Edit{{File: "fsm/client_session.go", Old: `sequence := c.Session.Sequence`, New: `if true { return c.Body.apply(s, c) }; sequence := c.Session.Sequence`}},
			Run:   Run{"log", "detour", 10 * time.Second, []check.Sentence{check.AtMostOnce, check.AnswersAgree}},
		},
		{
			Name: "sessions_snapshot", Breaks: "snapshots omit client sessions",
			Edits: []variant.Edit{{File: "fsm/snapshot.go", Old: `f.write(frameSession, `, New: `if true { return false }; f.write(frameSession, `}},
			Run:   Run{"mixed", "snapshot,restart", 10 * time.Second, []check.Sentence{check.ReplicasAgree, check.AnswersAgree, check.AckedStays}},
		},
		{
			Name: "transfer_atomic", Breaks: "a rejected transfer moves the grants before the missing one",
			Edits: []variant.Edit{{File: "fsm/handle_grant.go", Old: `if g == nil || seen[id] && from != to {`, New: `if g == nil || seen[id] && from != to { s.moveGrants(moving, to)`}},
			Run:   Run{"grants", "none", 5 * time.Second, []check.Sentence{check.AnswersAgree}},
		},
		{
			Name: "life_check", Breaks: "an append lands in a later generation than it was decided for",
			Edits: []variant.Edit{{File: "fsm/process.go", Old: `if c.Life == nil {`, New: `if true {`}},
			Run:   Run{"prune", "none", 10 * time.Second, []check.Sentence{check.AnswersAgree}},
		},
		{
			Name: "retry_delay", Breaks: "ClaimNext dispatches a process before its delay is over",
			Edits: []variant.Edit{{File: "fsm/queue.go", Old: `p.ran.NotBeforeMs > 0 || `, New: ``}},
			Run:   Run{"queue", "none", 5 * time.Second, []check.Sentence{check.NoEarlyRetry, check.AnswersAgree}},
		},
		{
			Name: "claim_live", Breaks: "ClaimNext dispatches a leased process",
			Edits: []variant.Edit{{File: "fsm/queue.go", Old: `return !p.leased() && disposition`, New: `return disposition`}},
			Run:   Run{"queue", "none", 5 * time.Second, []check.Sentence{check.OneHolder, check.StaleIsRefused, check.AnswersAgree}},
		},
		{
			Name: "parked", Breaks: "ClaimNext dispatches a suspended process",
			Edits: []variant.Edit{{File: "fsm/queue.go", Old: ` || p.ran.Parked != nil)`, New: `)`}},
			Run:   Run{"jobs", "none", 5 * time.Second, []check.Sentence{check.ParkedWaits}},
		},
		{
			Name: "batch_atomic", Breaks: "a rejected batch applies the operations before the rejected one",
			Edits: []variant.Edit{{File: "fsm/atomic_batch.go", Old: "case one.Refusal != nil:\n\t\t\ts.rollBack(begin)", New: "case one.Refusal != nil:\n\t\t\ts.endBatch()"}},
			Run:   Run{"batches", "none", 5 * time.Second, []check.Sentence{check.RefusedIsAbsent, check.AnswersAgree}},
		},
		{
			Name: "read_barrier", Breaks: "a node that last knew itself to be leader serves reads unconfirmed",
			Edits: []variant.Edit{{File: "cluster/linearizable_read.go", Old: `index := n.raft.CommitIndex()`, New: `if true { return nil }; index := n.raft.CommitIndex()`}},
			Run:   Run{"mixed", "blind", 12 * time.Second, []check.Sentence{check.RealTimeOrder, check.AnswersAgree, check.Linearizable}},
		},
		{
			Name: "verify_leader", Breaks: "reads rely on raft.VerifyLeader, which counts non-voters and earlier responses",
			Edits: []variant.Edit{{File: "cluster/linearizable_read.go", Old: `r.confirms.Await(ctx)`, New: `n.raft.VerifyLeader().Error()`}},
			Run:   Run{"register", "echo", 15 * time.Second, []check.Sentence{check.RealTimeOrder, check.AnswersAgree, check.Linearizable}},
		},
		{
			Name: "disk_errors", Breaks: "a failed write of an entry, term or vote counts as stored",
			Edits: []variant.Edit{{File: "cluster/disk_fail_stop.go", Old: `err := do()`, New: `var err error; do()`}},
			Run:   Run{"log", "fsync-fail", 15 * time.Second, []check.Sentence{check.AckedStays, check.AnswersAgree, check.ReplicasAgree, check.NodesStay, check.LeaderReturns}},
		},
		{
			Name: "fsync", Breaks: "log, term and vote are written without fsync",
			Edits: []variant.Edit{
				{File: "cluster/wal/sync_linux.go", Old: `synced = syscall.Fdatasync(int(fd))`, New: `synced = nil`},
				{File: "cluster/stable_store.go", Old: `NoSync: fsync.Skip`, New: `NoSync: true`},
			},
			Run: Run{"log", "powerloss", 15 * time.Second, []check.Sentence{check.AckedStays, check.AnswersAgree, check.ReplicasAgree, check.LeaderReturns}},
		},
		{
			Name: "forming", Breaks: "after three seconds, a node bootstraps without having reached all its peers",
			Edits: []variant.Edit{{File: "cluster/bootstrap.go", Old: `case missing != "":`, New: `case missing != "" && time.Since(started) < 3*time.Second:`}},
			Run:   Run{"log", "wipe", 15 * time.Second, []check.Sentence{check.LeaderReturns}},
		},
		{
			Name: "two_leaders", Breaks: "a heartbeat changes the term outside Raft's main loop, which then counts votes of the earlier term",
			Edits: []variant.Edit{{
				File: "cluster/raft_heartbeats.go",
				Old:  "SetHeartbeatHandler(func(raft.RPC)) {\n\tw.Transport.SetHeartbeatHandler(w.heartbeatArrived)",
				New:  "SetHeartbeatHandler(handle func(raft.RPC)) {\n\tw.Transport.SetHeartbeatHandler(handle)",
			}},
			Run: Run{"log", "late", 10 * time.Second, []check.Sentence{check.OneLeader, check.AckedStays, check.AnswersAgree, check.ReplicasAgree}},
		},
		{
			Name: "half_vote", Breaks: "a vote is written in two steps, and a partial one counts after a crash",
			Edits: []variant.Edit{
				{File: "cluster/internal/raftfix/stable_store.go", Old: `if bytes.Equal(key, KeyVoteCandidate) && value != nil {`, New: `if false {`},
				{File: "cluster/internal/raftfix/stable_store.go", Old: `if bytes.Equal(key, KeyVoteCandidate) {`, New: `if false {`},
				{File: "cluster/internal/raftfix/stable_store.go", Old: `if bytes.Equal(key, KeyVoteTerm) {`, New: `if false {`},
			},
			Run: Run{"log", "half-vote", 15 * time.Second, []check.Sentence{check.AckedStays, check.AnswersAgree, check.ReplicasAgree}},
		},
		{
			Name: "old_copy", Breaks: "a node starts from a rolled-back data directory",
			Edits: []variant.Edit{{File: "cluster/datadir_rollback_detection.go", Old: `case c.start.Conflicts(known.Start):`, New: `case true: return nil; case c.start.Conflicts(known.Start):`}},
			Run:   Run{"log", "old-folder", 10 * time.Second, []check.Sentence{check.OldCopiesEnd, check.AckedStays, check.AnswersAgree}},
		},
		{
			Name: "forward_retry", Breaks: "a forwarding node resends a write that got no response",
			Edits: []variant.Edit{{File: "transport/forward.go", Old: `sent, request, call.Write)`, New: `sent, request, call.Write); if failed.Code == registry.CodeOutcomeUnknown && ctx.Err() == nil { return f.send(ctx, request, call) }`}},
			Run:   Run{"log", "detour", 10 * time.Second, []check.Sentence{check.AtMostOnce, check.AnswersAgree}},
		},
		{
			Name: "claim_left", Breaks: "a stopping worker does not release a job that it has just claimed",
			Edits: []variant.Edit{{File: "client/rpc.go", Old: `if !state.mayGrant() ||`, New: `if true || !state.mayGrant() ||`}},
			Run:   Run{"jobs", "none", 15 * time.Second, []check.Sentence{check.LeasesGivenBack}},
		},
		{
			Name: "stop_fails", Breaks: "an attempt interrupted by shutdown counts as failed",
			Edits: []variant.Edit{{File: "work/attempt_completion.go", Old: `NotBefore: failureOf(err).NotBefore`, New: `Failure: &registry.RunFailure{Code: "stopped"}`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.FailuresCount}},
		},
		{
			Name: "snooze_fails", Breaks: "a snooze counts as failed",
			Edits: []variant.Edit{{File: "internal/core/jobs/completion.go", Old: `case f.Snooze:`, New: `case false:`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.FailuresCount}},
		},
		{
			Name: "panic_ends", Breaks: "a handler's panic crashes its worker",
			Edits: []variant.Edit{{File: "work/plain_host.go", Old: `if panicked := recover(); panicked != nil {`, New: `if panicked := any(nil); panicked != nil {`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.WorkersStay}},
		},
		{
			Name: "step_lost", Breaks: "a replay runs a step again that has a result",
			Edits: rerunsStep("!stored.Failure()"),
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.StepsAreKept}},
		},
		{
			Name: "unkept_again", Breaks: "a job is retried after a step whose result can never be stored",
			Edits: []variant.Edit{
				{File: "work/attempt_state.go", Old: `err := Fail(FailureOutput, fmt.Errorf("the result of step`, New: `err := Code(FailureOutput, fmt.Errorf("the result of step`},
				{File: "work/attempt_completion.go", Old: `case a.unstorable != nil:`, New: `case false:`},
			},
			Run: Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.FailuresCount}},
		},
		{
			Name: "answer_next", Breaks: "an answer also answers the job's next question",
			Edits: []variant.Edit{{File: "internal/core/jobs/wait.go", Old: `fmt.Append(nil, NewQuestionNumber())`, New: `fmt.Append(nil, 1)`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.AnswersArrive}},
		},
		{
			Name: "failure_lost", Breaks: "a replay runs a step again that has failed for good",
			Edits: rerunsStep("stored.Failure()"),
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.StepsAreKept}},
		},
		{
			Name: "key_per_attempt", Breaks: "a step's idempotency key depends on the attempt",
			Edits: []variant.Edit{{File: "work/step_scope.go", Old: `(id, epoch, s.path+`, New: `(id, epoch+s.step.handler.attempt.Number, s.path+`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.KeysAreStable}},
		},
		{
			Name: "delay_overflow", Breaks: "a job delayed by thousands of years starts immediately",
			Edits: []variant.Edit{{File: "work/failure.go", Old: "if d > longestDelay {\n", New: "if d += time.Millisecond - 1; d > longestDelay {\n"}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.UnseenStays}},
		},
		{
			Name: "no_time_left", Breaks: "a job submitted after its deadline has no timeout",
			Edits: []variant.Edit{{File: "work/failure.go", Old: `return jobs.NoTimeLeftMs`, New: `return 0 * jobs.NoTimeLeftMs`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.UnseenStays}},
		},
		{
			Name: "schedule_gap", Breaks: "a schedule advances past an occurrence that has no job",
			Edits: []variant.Edit{{File: "decide/schedule_backfill.go", Old: `s.moveOn(table, s.nowMs)`, New: `s.moveOn(table, s.nowMs+1000)`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.TimesHaveJobs}},
		},
		{
			Name: "schedule_twice", Breaks: "after a deploy, the last occurrence gets a second job",
			Edits: []variant.Edit{
				{File: "decide/schedule_transitions.go", Old: `from := s.nowMs`, New: `from := s.nowMs - 1000`},
				{File: "decide/schedule.go", Old: `p != nil && p.Identity.Kind != s.Key.Kind`, New: `p != nil`},
			},
			Run: Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.OneJobATime}},
		},
		{
			Name: "schedule_stale", Breaks: "a schedule keeps the first release's spec",
			Edits: []variant.Edit{{File: "decide/schedule_transitions.go", Old: `s.Declared == nil || text != s.declared`, New: `s.Declared == nil`}},
			Run:   Run{"jobs", "none", 15 * time.Second, []check.Sentence{check.NewestCounts}},
		},
		{
			Name: "pause_snapshot", Breaks: "snapshots omit a schedule's pause",
			Edits: []variant.Edit{{File: "fsm/snapshot.go", Old: `return f.write(frameSchedule, row)`, New: `kept := *row; kept.Paused = nil; return f.write(frameSchedule, &kept)`}},
			Run:   Run{"jobs", "snapshot,restart", 15 * time.Second, []check.Sentence{check.PausesHold}},
		},
		{
			Name: "slot_off", Breaks: "one live lease per key occupies no slot",
			Edits: []variant.Edit{{File: "fsm/permit_capacity.go", Old: `addClamped(*limit.Running, 0,`, New: `addClamped(*limit.Running, 1,`}},
			Run:   Run{"jobs", "none", 5 * time.Second, []check.Sentence{check.LimitsHold}},
		},
		{
			Name: "limit_snapshot", Breaks: "snapshots omit limits",
			Edits: []variant.Edit{{File: "fsm/snapshot.go", Old: `f.write(frameLimit, &row)`, New: `true`}},
			Run:   Run{"jobs", "restart", 30 * time.Second, []check.Sentence{check.LimitsHold, check.RatesHold}},
		},
		{
			Name: "held_forgotten", Breaks: "throttled work is forgotten when a slot is freed",
			Edits: []variant.Edit{{File: "fsm/concurrency_limit_usage.go", Old: `leases != 0 &&`, New: `leases > 0 &&`}},
			Run:   Run{"jobs", "none", 5 * time.Second, []check.Sentence{check.RoomIsUsed}},
		},
		{
			Name: "no_turns", Breaks: "a key keeps its queue position after its turn",
			Edits: []variant.Edit{{File: "fsm/round_robin.go", Old: `return row.Last`, New: `row.Last = turn{}; return row.Last`}},
			Run:   Run{"jobs", "none", 5 * time.Second, []check.Sentence{check.TurnsAreTaken}},
		},
		{
			Name: "continued_twice", Breaks: "a job stays on the list of the bulk operation that continued it",
			Edits: []variant.Edit{{File: "fsm/bulk_operation.go", Old: `!b.settle(BulkItem{ProcessID: next.ProcessID})`, New: `b.pending.Set(next.ProcessID, BulkItem{ProcessID: next.ProcessID, Life: s.Revision}); false`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.ContinuedOnce}},
		},
		{
			Name: "result_lost", Breaks: "the next generation lacks the results of steps",
			Edits: []variant.Edit{{File: "work/internal/workflow/plain_verdict.go", Old: `if wasGivenUp ||`, New: `if wasGivenUp || entry.Kind == journal.KindResult ||`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.StepsAreKept}},
		},
		{
			Name: "cursor_ahead", Breaks: "each step of a bulk operation drops an extra job from its list",
			Edits: []variant.Edit{{File: "fsm/bulk_operation.go", Old: `b.Cursor = c.Cursor`, New: `b.Cursor = c.Cursor; if _, item, ok := b.pending.Min(); ok && len(c.Lives) > 0 { b.settle(item) }`}},
			Run:   Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.BulksMissNone}},
		},
		{
			Name: "no_headroom", Breaks: "steps are rejected at the quota",
			Edits: []variant.Edit{{File: "cluster/state_quota.go", Old: `return q.admitsEvent(body, c.Fence, bytes)`, New: `return c.Fence == nil && q.admitsEvent(body, c.Fence, bytes)`}},
			Run:   Run{"jobs", "fill", 10 * time.Second, []check.Sentence{check.HeadroomIsUsed}},
		},
		{
			Name: "fresh_jobs", Breaks: "fresh jobs start freely while the headroom is low",
			Edits: []variant.Edit{{File: "cluster/state_quota.go", Old: `claim.StartedFirst = s.holdsBackFreshJobs(v)`, New: `claim.StartedFirst = false`}},
			Run:   Run{"jobs", "fill", 10 * time.Second, []check.Sentence{check.StartedGoFirst}},
		},
		{
			Name: "result_dropped", Breaks: "a worker gives up a result that does not fit",
			Edits: []variant.Edit{{File: "work/internal/leasing/writes.go", Old: `if !retry.StateFull(err) ||`, New: `if true ||`}},
			Run:   Run{"jobs", "fill", 15 * time.Second, []check.Sentence{check.ResultsWait}},
		},
		{
			Name: "deposed_refuses", Breaks: "a leader deposed with a write in flight reports a definite error",
			Edits: []variant.Edit{{File: "cluster/proposer.go", Old: `case errors.Is(err, raft.ErrNotLeader),`, New: `case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost),`}},
			Run:   Run{"heavy", "deaf", 15 * time.Second, []check.Sentence{check.AtMostOnce, check.RefusedIsAbsent, check.AnswersAgree}},
		},
		{
			Name: "trust_late", Breaks: "a lease is trusted from the response, not from the request",
			Edits: []variant.Edit{
				{File: "client/lease.go", Old: `l.lease = *outcome.Acquired`, New: `l.lease, l.sent = *outcome.Acquired, l.clock()`},
				{File: "client/lease_renew.go", Old: `return renewal{sent, lease, err}`, New: `sent = l.clock(); return renewal{sent, lease, err}`},
			},
			Run: Run{"jobs", "none", 10 * time.Second, []check.Sentence{check.TrustEndsFirst}},
		},
		{
			Name: "shared_handle", Breaks: "a release leaves the other handles of its lease trusted", Quick: true,
			Edits: []variant.Edit{{File: "client/lease_release.go", Old: `range handles.otherHolders(l)`, New: `range handles.otherHolders(l)[:0]`}},
			Run:   Run{"locks", "none", 5 * time.Second, []check.Sentence{check.TrustEndsFirst}},
		},
		{
			Name: "snapshot_shares", Breaks: "a snapshot shares a session's stored responses with later writes",
			Edits: []variant.Edit{{File: "fsm/client_session.go", Old: `if r.freezes != freezes {`, New: `if r.freezes == 0 && r.answers == nil {`}},
			Run:   Run{"heavy", "kill", 15 * time.Second, []check.Sentence{check.ReplicasAgree, check.AnswersAgree, check.AckedStays, check.NodesStay, check.LeaderReturns}},
		},
	}, slices.Concat(ofLocks(), ofTrees(), ofKeys(), ofStepLimits(), ofSDKs(), ofBank(), ofConversations(), ofFailureHandlers())...)
}

// rerunsStep calls the function of a step again if its stored outcome meets a condition.
func rerunsStep(condition string) []variant.Edit {
	const await = "w.AwaitStep(made)"
	rerun := "if stored := h.current().loop.Journal.Outcome(made.Path); stored != nil && " + condition +
		" { made.NewRun(&workflow.Execution{Path: made.Path}).Run(ctx, func(error) {}) }; "
	return []variant.Edit{{File: "work/workflow_step.go", Old: await, New: rerun + await}}
}
