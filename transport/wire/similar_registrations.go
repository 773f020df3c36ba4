package wire

import (
	"reflect"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file converts the short forms of a batch's registrations and records. See spec A26.

func variationToPB(r *registry.ProcessRegistration) *pb.SimilarRegistration {
	v := rules.VariationOf(r)
	return &pb.SimilarRegistration{Id: v.ID, Input: v.Input, ParentName: v.ParentName, ParentKeyId: v.ParentKeyID}
}

// sendable reports whether the short form of a registration can be encoded. If not, the error for its
// full form names the field that the caller knows.
func sendable(r *registry.ProcessRegistration) bool {
	v := rules.VariationOf(r)
	return utf8.ValidString(v.ID) && utf8.ValidString(v.ParentName) && utf8.ValidString(v.ParentKeyID)
}

// vary turns a copy of a template into the registration that m stands for.
func vary(r *registry.ProcessRegistration, m *pb.SimilarRegistration) error {
	v := rules.Variation{ID: m.GetId(), Input: m.GetInput(), ParentName: m.GetParentName(), ParentKeyID: m.GetParentKeyId()}
	if !v.Fits(r) {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "register_similar"},
			"register_similar must follow a register_process with an external input, and with a parent if it has parent_name or parent_key_id")
	}
	v.Apply(r)
	return nil
}

// IsCompact reports whether a batch has a similar registration.
func IsCompact(m *pb.BatchRequest) bool {
	return slices.ContainsFunc(m.GetOperations(), func(op *pb.BatchOperation) bool { return op.GetRegisterSimilar() != nil })
}

// OmittedBytes returns how much longer a batch would be with its similar registrations written out.
func OmittedBytes(m *pb.BatchRequest) (omitted int) {
	shared := 0
	for _, op := range m.Operations {
		if r := op.GetRegisterProcess().GetRegistration(); r != nil {
			own := len(r.Id) + len(r.GetInput().GetExternal().GetMetadata()) + len(r.GetParent().GetName()) + len(r.GetParent().GetKeyId())
			shared = proto.Size(r) - own
		} else if op.GetRegisterSimilar() != nil {
			omitted += shared
		}
	}
	return omitted
}

// checkExpansion applies the limits of a request to what a compact one stands for, so that templates let
// no caller make a node do or store more than it could without them.
func checkExpansion(m *pb.BatchRequest) error {
	if !IsCompact(m) {
		return nil
	}
	if err := rules.ValidateCount("operations", len(m.Operations), registry.MaxBatchOperations); err != nil {
		return err
	}
	size := proto.Size(m) + OmittedBytes(m)
	if size > registry.MaxRequestBytes {
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: new(uint64(registry.MaxRequestBytes)), Value: new(uint64(size))},
			"the batch has %d bytes with its similar registrations written out, more than the %d allowed: split it", size, registry.MaxRequestBytes)
	}
	return nil
}

// BatchResponseFor is like [BatchResponse], but shortens the records of the request's similar
// registrations where it can.
func BatchResponseFor(request *pb.BatchRequest, answers []registry.OperationAnswer) *pb.BatchResponse {
	if len(answers) != len(request.GetOperations()) || !IsCompact(request) {
		return BatchResponse(answers)
	}
	var similar []*pb.SimilarRecord
	var template *registry.ProcessRegistration
	answers = slices.Clone(answers)
	for i, op := range request.Operations {
		switch r := answers[i].Record; {
		case r == nil:
		case op.GetRegisterSimilar() != nil && rules.Similar(template, &r.ProcessRegistration) && isUntouched(*r):
			answers[i].Record = nil
			similar = append(similar, &pb.SimilarRecord{
				Operation: uint32(i), Registration: variationToPB(&r.ProcessRegistration), RegistrationHash: r.RegistrationHash,
				CreatedAtMs: r.CreatedAtMs, UpdatedAtMs: r.UpdatedAtMs, Life: r.Life, Revision: r.Revision, NotBeforeMs: r.Runs.NotBeforeMs,
			})
		default:
			template = &r.ProcessRegistration
		}
	}
	out := BatchResponse(answers)
	out.Compact = &pb.CompactRecords{Records: similar}
	return out
}

// isUntouched reports whether a record has nothing that a [pb.SimilarRecord] lacks. Testing the rest for
// zero keeps this correct when records get new fields.
func isUntouched(r registry.ProcessRecord) bool {
	running := r.Status.State == registry.StateRunning
	r.ProcessRegistration, r.RegistrationHash, r.Status.State = registry.ProcessRegistration{}, "", 0
	r.CreatedAtMs, r.UpdatedAtMs, r.Life, r.Revision, r.Runs.NotBeforeMs = 0, 0, 0, 0, 0
	return running && reflect.ValueOf(&r).Elem().IsZero()
}

// BatchResult decodes the response of Batch, including its similar records.
func BatchResult(m *pb.BatchResponse) (answer []registry.OperationAnswer, err error) {
	d := new(decoder)
	answer = list(d, m.Answers, "answers", (*decoder).operationAnswer)
	similar := m.GetCompact().GetRecords()
	var template *registry.ProcessRecord
	for i := 0; i < len(answer) && len(similar) > 0; i++ {
		switch {
		case answer[i].Record != nil:
			template = answer[i].Record
		case template != nil && similar[0].GetOperation() == uint32(i):
			answer[i].Record = d.similarRecord(template, similar[0])
			similar = similar[1:]
		}
	}
	if len(similar) > 0 {
		d.refuse("compact.records.operation", "is out of order or has no template")
	}
	return answer, d.failure()
}

func (d *decoder) similarRecord(template *registry.ProcessRecord, m *pb.SimilarRecord) *registry.ProcessRecord {
	r := &registry.ProcessRecord{
		ProcessRegistration: template.ProcessRegistration, RegistrationHash: m.GetRegistrationHash(),
		CreatedAtMs: m.GetCreatedAtMs(), UpdatedAtMs: m.GetUpdatedAtMs(), Life: m.GetLife(), Revision: m.GetRevision(),
	}
	r.Status.State, r.Runs.NotBeforeMs = registry.StateRunning, m.GetNotBeforeMs()
	if vary(&r.ProcessRegistration, m.GetRegistration()) != nil {
		d.refuse("compact.records.registration", "does not fit its template")
	}
	// A caller may sort or edit the lists of one record.
	r.EventTypes, r.Policy.Labels, r.LimitKeys = slices.Clone(r.EventTypes), slices.Clone(r.Policy.Labels), slices.Clone(r.LimitKeys)
	return r
}
