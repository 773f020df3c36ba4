package cli

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/outboxcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/retentioncmd"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// hint returns advice on how to resolve an error, or "" if the message needs none.
func (a *app) hint(err error) string {
	e, known := errors.AsType[*registry.Error](err)
	// The archive also has the result of a job that was deleted while `job submit --wait` waited.
	if _, partial := errors.AsType[remote.PartialError](err); !known || partial && !a.conn.HasArchive {
		return ""
	}
	call := func(command string) string { return a.term.Program + " " + command }
	n := cmdline.SubjectOf(a.running)
	process, session := rules.ShellOperand(cmp.Or(e.Fields.ProcessID, "ID")), rules.ShellWord(cmp.Or(e.Fields.SessionID, "SESSION"))
	if slices.Contains([]string{rules.FieldValueStore, rules.FieldFailureHandler, rules.FieldLock}, e.Fields.Field) { // the message says what to do
		return ""
	}
	if e.Fields.Field == outboxcmd.FieldOutbox {
		if e.Code != registry.CodePermissionDenied { // the message says what to do
			return ""
		}
		return "to create a token for it: " + call("token create --name relay --role submitter --outbox "+rules.ShellWord(cmp.Or(e.Fields.Detail, "NAME")))
	}
	switch e.Code {
	case registry.CodeNotFound:
		if e.Fields.Field == "bulk" {
			return "to list bulk operations: " + call("bulk list")
		}
		if e.Fields.Field == retentioncmd.FieldArchive {
			return "to see whether the archive is behind: " + call("archive status")
		}
		if e.Fields.Field == "key" {
			return "to list schedules: " + call("schedule list")
		}
		if a.conn.HasArchive {
			return "if it has finished and been deleted, see: " + call("archive get "+process)
		}
		return "to list all " + n.Plural + ": " + call(n.Name+" list --status any")
	case registry.CodeAlreadyExists:
		if e.Fields.Detail != "" { // the message names the process that is in the way
			return ""
		}
		return "to see the existing record: " + call(n.Name+" get "+process)
	case registry.CodeTerminal:
		return "to see its outcome: " + call(n.Name+" get "+process)
	case registry.CodeUndeclaredEvent, registry.CodePayloadRejected:
		if e.Code == registry.CodePayloadRejected && e.Fields.EventType == rules.EventSignal {
			return "to see the schema: " + call("job questions "+process)
		}
		return "to see the declared event types: " + call(n.Name+" get --output json "+process)
	case registry.CodeMissingReplayKey:
		return "add an idempotency key, and reuse it on retries: --replay-key KEY"
	case registry.CodeReplayConflict:
		return "to see the event stored under that key: " + call("event list "+process)
	case registry.CodeFenced:
		return "nothing was changed; to see the current lease holder: " + call("lease get "+process)
	case registry.CodeLeaseExpired:
		if a.running != nil && a.running.Name() == "hold" { // a claim would block the lock, and run nothing
			return "to see who holds it now: " + call("lease get "+process)
		}
		return "to claim it again if it is free: " + call("lease claim --owner OWNER --ttl 30s "+process)
	case registry.CodeNoLeader:
		next := "nothing was changed. Tried: " + strings.Join(a.conn.Addrs, ", ") + "."
		if slices.ContainsFunc(a.conn.Addrs, func(addr string) bool { return strings.Contains(e.Message, ": "+addr+" ") }) {
			return next // the message already says what is wrong with the address
		}
		next += " Is a majority of the nodes running? Set other addresses with --addrs or HOLDFAST_ADDRS."
		if a.conn.TLS.CA == "" {
			next += " If the nodes use TLS, add --tls-ca."
		}
		return next
	case registry.CodeUnauthenticated:
		return "provide credentials: --tls-ca with either --tls-cert and --tls-key, or --token-file"
	case registry.CodeOverloaded:
		return "nothing was changed; try again"
	case registry.CodeNotGranted:
		return "nothing was transferred; to list the session's grants: " + call("grant list --session "+session)
	case registry.CodeOutcomeUnknown:
		return "the write may or may not have been applied: check before you retry"
	case registry.CodeInvalidArgument:
		return ""
	case registry.CodeQuotaExceeded:
		if field := e.Fields.Field; field == "unfinished" || field == "bytes" {
			return "to see the shares and their usage: " + call("limit list")
		}
		if strings.Contains(e.Message, "the archive") { // the usual remedy would free nothing
			return "to see why it is behind: " + call("archive status")
		}
		return e.Code.Info().Remedy
	default:
		return e.Code.Info().Remedy
	}
}
