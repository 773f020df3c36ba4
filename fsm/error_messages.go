package fsm

import (
	"cmp"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// textOf builds the message for a rejected command. Only the code and fields are replicated state,
// so versions with different wording do not diverge. The responding node builds the message each
// time, even for a cached response.
func (s *state) textOf(c Command, e *registry.Error) string {
	f := &e.Fields
	if e.Code == registry.CodeBatchRefused { // the fields are those of the rejected operation
		return s.textOfBatch(c, f)
	}
	if f.Field == fieldBulk && f.Value != nil {
		if e.Code == registry.CodeNotFound {
			return unknownBulk(*f.Value).Message
		}
		return fmt.Sprintf("bulk operation %d is %s: it can be paused, resumed or stopped only until it finishes, and removed only afterwards", *f.Value, f.State)
	}
	if f.Field == fieldArchive {
		return s.textOfArchive(e.Code)
	}
	if f.Field == fieldOutbox {
		return s.textOfOutbox(e.Code, f)
	}
	if f.Field == fieldBudget {
		return textOfBudget(e.Code, f)
	}
	if f.Field == fieldIfPolicy {
		return fmt.Sprintf("the policy of process `%s` has changed since it was read: read it again", f.ProcessID)
	}
	if f.Field == fieldRetry {
		return textOfRetry(f)
	}
	if f.Field == rules.FieldFailureOf {
		return rules.FailureJobCopied(f.ProcessID).Message
	}
	if f.Field == rules.FieldFailureHandler { // the leader explains a rejected continue in Detail
		return cmp.Or(f.Detail, fmt.Sprintf("a retry of `%s` %s", f.ProcessID, rules.OpenHandlerText(f.Existing, f.New)))
	}
	switch e.Code {
	case registry.CodeUnsupported:
		return rules.LargeValueUnsupported(f.ProcessID).Message
	case registry.CodeNotFound:
		if f.Field == registry.FieldReceipt {
			return "the receipt of the large value matches no upload: it has expired, or was used for another write; upload the value again"
		}
		return fmt.Sprintf("unknown process `%s`", f.ProcessID)
	case registry.CodeAlreadyExists:
		return s.textOfConflict(c, f)
	case registry.CodeTerminal:
		switch c.Body.Kind() {
		case KindRequestProcessAbandon:
			return fmt.Sprintf("terminal process `%s` cannot accept an abandon request", f.ProcessID)
		case KindSetProcessWait:
			return fmt.Sprintf("terminal process `%s` cannot enter a wait state", f.ProcessID)
		case KindClaimProcessLease, KindReclaimProcessLease:
			return s.textOfFinishedClaim(f.ProcessID)
		}
		return fmt.Sprintf("process `%s` is already terminal", f.ProcessID)
	case registry.CodeUndeclaredEvent:
		return fmt.Sprintf("process `%s` emitted undeclared event type `%s`", f.ProcessID, f.EventType)
	case registry.CodeMissingReplayKey:
		return fmt.Sprintf("process `%s` event `%s` requires a deterministic replay key", f.ProcessID, f.EventType)
	case registry.CodeReplayConflict:
		return fmt.Sprintf("process `%s` event replay key `%s` conflicts with an existing event", f.ProcessID, f.ReplayKey)
	case registry.CodePayloadRejected:
		return fmt.Sprintf("invalid `%s` payload: %s", f.EventType, f.Detail)
	case registry.CodeNotGranted:
		return fmt.Sprintf("process handle `%s` is not granted to session `%s`", f.ProcessID, f.SessionID)
	case registry.CodeLeaseExpired:
		if f.Field != "" {
			return fmt.Sprintf("the lease of process `%s` cannot be renewed: a timeout in its policy has elapsed; stop the work and release it", f.ProcessID)
		}
		return fmt.Sprintf("process lease for `%s` is missing or expired", f.ProcessID)
	case registry.CodeFenced:
		if f.Field == rules.FieldLock {
			return fmt.Sprintf("lock `%s` is held, so only its holder can finish it, with the fence of its lease: stop the holder, or run `holdfast lease release --force %s`",
				f.ProcessID, rules.ShellWord(f.ProcessID))
		}
		if f.Field == fieldLanguage {
			return fmt.Sprintf("the journal of job `%s` has turns, and this lease was not claimed with their language: release the job to a current worker", f.ProcessID)
		}
		if f.Value == nil {
			return fmt.Sprintf("process `%s` requires the fence of its current lease (fencing token %d) and none was given", f.ProcessID, *f.FencingToken)
		}
		return fmt.Sprintf("the fence %d is stale: the last lease of process `%s` has fencing token %d, or it was released; stop the work that holds it",
			*f.Value, f.ProcessID, *f.FencingToken)
	case registry.CodeTooLarge, registry.CodeOverloaded:
		return textOfLimit(f)
	case registry.CodeQuotaExceeded:
		return textOfShare(f)
	case registry.CodeInvalidArgument:
		if f.Field == fieldChildren {
			return fmt.Sprintf("process `%s` was not caused by the process that waits for it: use parking.process_id", f.ProcessID)
		}
		if body, ok := c.Body.(*RegisterProcess); ok && f.Field == fieldSerialKey && body.Registration.Parent != nil && body.Registration.Serial != nil {
			return fmt.Sprintf("child %q would never run: its serial key %q is held by its ancestor `%s`, or by a process that waits for that ancestor; use another key, or detach the child and do not wait for it",
				cmp.Or(body.Registration.Parent.Name, body.Registration.ID), body.Registration.Serial.Key, f.ProcessID)
		}
		if f.Field == fieldOpenChild {
			return fmt.Sprintf("job `%s` has the unfinished child `%s`: wait for the child first, or detach it", f.ProcessID, f.Detail)
		}
		if f.Field == fieldUntilStarted {
			return fmt.Sprintf("job `%s` holds the unique key only until it starts, so it takes no signals for that key: use another key", f.ProcessID)
		}
		if f.Field == "disposition" {
			return fmt.Sprintf("process `%s` is owner_bound and was started: only its owner can resume it, so it cannot be parked", f.ProcessID)
		}
	case registry.CodeBusy:
		if f.Field == rules.FieldStopping {
			return fmt.Sprintf("job `%s` is being canceled or abandoned: nothing was changed; try again when it has finished", f.ProcessID)
		}
		if f.Field == fieldSerialKey {
			return fmt.Sprintf("process `%s` is waiting for an earlier process with its serial key: try again when that has finished", f.ProcessID)
		}
	case registry.CodeLifeEnded:
		if f.Field == fieldFailedChild {
			return fmt.Sprintf("child `%s` was continued before its failure was recorded: wait for it again", f.ProcessID)
		}
	case registry.CodeUnauthenticated:
		return "the token has expired or was revoked"
	case registry.CodePermissionDenied:
		if f.ProcessID == "" {
			return "the caller's token does not allow this: it is limited to some kinds of processes, or to what a session or a submitter may do"
		}
		return fmt.Sprintf("the caller's token does not allow this for process `%s`: it is limited to some kinds of processes, or to what a session or a submitter may do", f.ProcessID)
	case registry.CodeSessionExpired:
		return "the write was settled before it arrived: it was not applied and never will be"
	}
	return f.Detail
}

func textOfBudget(code registry.Code, f *registry.Fields) string {
	switch code {
	case registry.CodePermissionDenied:
		return fmt.Sprintf("the caller's token may not raise the budget of `%s`: that needs an operator, or an app for the kind of the tree's root", f.ProcessID)
	case registry.CodeInvalidArgument:
		return fmt.Sprintf("job `%s` has no budget of %s, so nothing limits that unit: see `holdfast job budget` for the units that it has", f.ProcessID, f.New)
	}
	return fmt.Sprintf("job `%s` would be under more than %d budgets: spawn it without one of its own", f.ProcessID, maxBudgets)
}

func (s *state) textOfConflict(c Command, f *registry.Fields) string {
	if body, ok := c.Body.(*RecordMember); ok {
		recorded, _ := s.members.Get(body.Member.NodeID)
		if recorded.InstanceID == "" {
			return fmt.Sprintf("node %s was removed, and its id cannot be reused: join it under a new one", body.Member.NodeID)
		}
		return fmt.Sprintf("node %s is recorded with instance %s, not %s: if it lost its data, remove it and join it under a new id",
			body.Member.NodeID, recorded.InstanceID, body.Member.InstanceID)
	}
	if f.Detail != "" { // the leader has explained why a process cannot be continued
		return f.Detail
	}
	if f.ReplayKey != "" {
		return fmt.Sprintf("job `%s` has already read the signal with the replay key `%s`, before it continued as new", f.ProcessID, f.ReplayKey)
	}
	if c.Body.Kind() == KindSignalOrRegister {
		return fmt.Sprintf("the ID `%s` was used for another job, input or signal: the unique key identifies the job, so give each call an ID of its own, or none", f.ProcessID)
	}
	if f.EventType != "" {
		return fmt.Sprintf("process `%s` already declares event type `%s` differently: a declared type cannot change, so use another name", f.ProcessID, f.EventType)
	}
	if f.ExistingHash == "" {
		return fmt.Sprintf("process `%s` external ref conflict: existing %s, new %s", f.ProcessID, f.Existing, f.New)
	}
	if row, ok := s.merges.byID.Get(f.ProcessID); ok && hexOf(row.Hash) == f.ExistingHash {
		return fmt.Sprintf("a different registration with the ID `%s` was merged into process `%s`: use another ID", f.ProcessID, row.ProcessID)
	}
	return fmt.Sprintf("process `%s` registration hash conflict: existing %s, new %s", f.ProcessID, f.ExistingHash, f.NewHash)
}

// textOfLimit builds the message for an exceeded limit, with a remedy. The leader stores it as a
// schedule's problem if the schedule's job is rejected.
func textOfLimit(f *registry.Fields) string {
	remedy := "make it smaller"
	switch f.Field {
	case "event_types":
		remedy = "declare fewer or smaller ones"
	case "events":
		remedy = "let the job continue as new, or complete the process and continue the work in a new one"
	case fieldDepth:
		remedy = "make the tree flatter, or detach the child"
	case "wake_target":
		remedy = "delete the session's state, or let the wakes go to another session"
	case "steps":
		remedy = "send a smaller payload, or declare simpler schemas and fewer selectors"
	case "parked":
		remedy = "wait for an event on the waiting process instead, and have the other process send it"
	case "grants":
		remedy = "revoke some, or use another session"
	case "sessions":
		remedy = "close some, or try again in a minute"
	case "session.answers", "session.answer_bytes":
		remedy = "send a higher floor, or use another session"
	case "tokens":
		remedy = "revoke some, or wait until they expire"
	case "schedules", "limits":
		remedy = "remove some"
	case "outboxes":
		remedy = "drop some"
	case "bulks":
		remedy = "stop some"
	case "streams":
		remedy = "use fewer names"
	case "answer_bytes", "uploads":
		remedy = "try again later"
	}
	subject := f.Field
	if f.ProcessID != "" {
		subject += fmt.Sprintf(" of process `%s`", f.ProcessID)
	} else if f.SessionID != "" {
		subject += fmt.Sprintf(" of session `%s`", f.SessionID)
	}
	return fmt.Sprintf("%s: %d would be over the limit of %d: %s", subject, *f.Value, *f.Limit, remedy)
}

func textOfShare(f *registry.Fields) string {
	unit := "unfinished jobs"
	if f.Field == fieldBytes {
		unit = "bytes in unfinished jobs"
	}
	return fmt.Sprintf("the key %q would have %d %s, and its share is %d: try again when some have finished, or raise the share with `limit set --%s`",
		f.Detail, *f.Value, unit, *f.Limit, f.Field)
}

// textOfBatch looks up the rejected operation in the batch, which c does not hold if it is a
// [SettleWrite].
func (s *state) textOfBatch(c Command, f *registry.Fields) string {
	text := fmt.Sprintf("process `%s` is leased to another owner", f.ProcessID)
	if f.OperationCode != busy || f.Field == rules.FieldFailureHandler {
		if b, ok := c.Body.(*Batch); ok && *f.Operation < uint64(len(b.commands)) {
			c = b.commands[*f.Operation]
		}
		text = s.textOf(c, &registry.Error{Code: registry.CodeByName(f.OperationCode), Fields: *f})
	}
	return fmt.Sprintf("operation %d of the batch was rejected (%s), so no operation was applied: %s", *f.Operation, f.OperationCode, text)
}

// textOfFinishedClaim names the cure for a lock, which stays unusable until it is deleted.
func (s *state) textOfFinishedClaim(id string) string {
	text := fmt.Sprintf("process `%s` is already terminal", id)
	p, ok := s.processes.Get(id)
	if !ok || p.common.Disposition != registry.ExternallyOwned {
		return text
	}
	text += ". If it is a lock that was canceled or retired, use another name"
	if s.live(p.lease) {
		// A prune either skips the process, or deletes the lease too and so admits a second holder.
		return text + ", or stop its last holder and try again once that lease has ended"
	}
	prune := "holdfast process prune --older-than 0s --kind " + rules.ShellWord(p.common.Identity.Kind) + " --id-prefix " + rules.ShellWord(id)
	return text + ", or delete it, along with any finished process of its kind whose ID begins with its name: " + prune
}
