package decide

import (
	"context"
	"net/url"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps restricted tokens out of journals and schedules that are not theirs. The leader
// decides, because the state machine must still apply the entries of old logs. Spec A27.

// checkEntry rejects an event that the caller may not add to a journal.
func checkEntry(caller *registry.Caller, records Records, body *fsm.AppendEvent) error {
	onlySignals := caller != nil && (caller.Role == registry.RoleSession || caller.Role == registry.RoleSubmitter || caller.Role == registry.RoleApprover)
	if !onlySignals && !caller.Restricted() {
		return nil
	}
	event := &registry.ProcessEvent{EventType: body.EventType, Payload: body.Payload}
	if body.Replay != nil {
		event.ReplayKey = body.Replay.Key
	}
	fields := registry.Fields{ProcessID: body.ProcessID}
	if onlySignals && journal.WorkersOnly(event) {
		return denied(caller, fields, "write the journal of `%s`: send a signal or an answer instead", body.ProcessID)
	}
	// Workers trust the journal, and may hold a token for more kinds.
	id, mustExist := journal.NamedJob(event)
	if id == "" {
		return nil
	}
	named := records.Process(id)
	batch, _ := records.(*batchRecords)
	switch {
	case named != nil && caller.MayUse(named.Identity.Kind):
	case named == nil && (!mustExist || batch != nil && batch.registers[id]):
	default:
		return denied(caller, fields, "record `%s` as a child of `%s`", rules.CutText(id, registry.MaxIDBytes), body.ProcessID)
	}
	return nil
}

// checkSerialKey rejects a job that would queue with those of another kind's schedule, and so could
// stop that schedule.
func checkSerialKey(ctx context.Context, job *registry.ProcessRegistration) error {
	caller := registry.OptionsFrom(ctx).Caller
	if !caller.Restricted() || job.Serial == nil {
		return nil
	}
	key := job.Serial.Key
	allowed := !scheduleKey.MatchString(key) || namesOwnKind(caller, key)
	// A hashed key does not show its kind. A copy of a scheduled job has the schedule's name in its ID.
	if match := scheduledID.FindStringSubmatch(job.ID); !allowed && match != nil {
		allowed = key == serialKeyOf(registry.ScheduleKey{Name: match[1], Kind: job.Identity.Kind})
	}
	if allowed {
		return nil
	}
	return denied(caller, registry.Fields{ProcessID: job.ID}, "use the serial key %q, which is reserved for the schedules of another kind: choose one that does not begin with %q", key, rules.ScheduleKeyPrefix)
}

// namesOwnKind reports whether a schedule's serial key shows a kind that the caller may use.
func namesOwnKind(caller *registry.Caller, key string) bool {
	escaped, _, _ := strings.Cut(strings.TrimPrefix(key, rules.ScheduleKeyPrefix), "/")
	kind, err := url.PathUnescape(escaped)
	return err == nil && caller.MayUse(kind) && strings.HasPrefix(key, overlapKeyPrefix(kind))
}
