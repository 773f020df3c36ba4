package transport

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// subjectFields maps the fields that name what a write acts on to their keys in the audit log. An
// entry without a message applies to every message.
var subjectFields = map[protoreflect.Name]string{
	"process_id": "process", "process_ids": "process", "job_id": "process", "person": "person", "DeleteSessionProcessStateRequest.session_id": "session",
	"ProcessRegistration.id": "process", "SimilarRegistration.id": "process", "JobSpec.id": "process", "JobSpec.kind": "kind",
	"AcquireLockRequest.name": "lock", "LimitTarget.key": "key", "LimitTarget.each": "each",
	"ScheduleKey.name": "schedule", "JobSchedule.name": "schedule", "RetentionRule.kind": "kind", "RemoveRetentionRequest.kind": "kind",
	"SetBulkStateRequest.id": "bulk", "RemoveBulkRequest.id": "bulk", "cutoff_epoch_ms": "cutoff_epoch_ms",
	"ClaimNextRequest.kinds": "kind", "ReportWorkerRequest.kinds": "kind", "JobWorker.id": "worker", "BeginUploadRequest.sha256": "value",
	"RegisterArchiveRequest.id": "archive", "DropArchiveRequest.id": "archive", "ArchiveProgress.id": "archive",
	"OutboxClaim.name": "outbox", "OutboxDelivery.name": "outbox", "DropOutboxRequest.name": "outbox",
	"AddMemberRequest.id": "member", "AddStandbyRequest.id": "member", "RemoveMemberRequest.id": "member", "to_id": "member", "leave_out": "leave_out",
	"CreateTokenRequest.name": "token", "RevokeTokenRequest.id": "token", "SetLogLevelRequest.level": "log_level",
}

// subjectOf returns the keys and values that name what a request acts on.
func subjectOf(request protoreflect.Message) (fields []any) {
	names := make(map[string][]string)
	collectSubjects(request, names)
	for _, key := range slices.Sorted(maps.Keys(names)) {
		fields = append(fields, key, strings.Join(slices.Compact(names[key]), ","))
	}
	return fields
}

// collectSubjects searches nested messages only if the message itself names no subject, because those
// of a registration, for example, name other processes.
func collectSubjects(message protoreflect.Message, names map[string][]string) {
	described, named := message.Descriptor(), false
	var nested []protoreflect.Value
	for i := range described.Fields().Len() {
		field := described.Fields().Get(i)
		if key := cmp.Or(subjectFields[field.Name()], subjectFields[described.Name()+"."+field.Name()]); key != "" {
			named = true
			for _, value := range valuesOf(message, field) {
				names[key] = append(names[key], value.String())
			}
		} else if field.Message() != nil && !field.IsMap() && message.Has(field) {
			nested = append(nested, valuesOf(message, field)...)
		}
	}
	if named {
		return
	}
	for _, value := range nested {
		collectSubjects(value.Message(), names)
	}
}

func valuesOf(message protoreflect.Message, field protoreflect.FieldDescriptor) (values []protoreflect.Value) {
	if !field.IsList() {
		return append(values, message.Get(field))
	}
	list := message.Get(field).List()
	for i := range list.Len() {
		values = append(values, list.Get(i))
	}
	return values
}
