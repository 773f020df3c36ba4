package wire

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func similarChild(i int) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: fmt.Sprint("child ", i), Identity: registry.ProcessIdentity{Kind: "child"}, Disposition: registry.Rerunnable,
		Input:  registry.ProcessInput{Kind: registry.InputExternal, Metadata: fmt.Append(nil, i)},
		Parent: &registry.ParentLink{Name: fmt.Sprint("name ", i), KeyID: fmt.Sprint("path ", i)}, LimitKeys: []string{"key"},
	}
}

func compactRequest(t *testing.T, operations ...registry.Operation) *pb.BatchRequest {
	request, err := CompactBatchRequest(operations)
	if err != nil {
		t.Fatal(err)
	}
	return cross(t, request).(*pb.BatchRequest)
}

func TestCompactBatch_RoundTrip(t *testing.T) {
	var operations []registry.Operation
	var answers []registry.OperationAnswer
	for i := range 5 {
		r := similarChild(i)
		operations = append(operations, operation.AckWake{ProcessID: "p", Sequence: 1}, operation.RegisterProcess{Registration: r})
		record := &registry.ProcessRecord{ProcessRegistration: r, RegistrationHash: fmt.Sprint(i), CreatedAtMs: 1, UpdatedAtMs: 2, Life: 3, Revision: 4}
		record.Status.State, record.Runs.NotBeforeMs, record.EventTypes = registry.StateRunning, uint64(i), rules.CompleteEventTypes(nil)
		answers = append(answers, registry.OperationAnswer{}, registry.OperationAnswer{Record: record})
	}
	answers[5].Record.Runs.Attempts = 1 // a job that existed before

	request := compactRequest(t, operations...)
	if got, err := BatchArguments(request); err != nil || !reflect.DeepEqual(got, operations) || request.Operations[9].GetRegisterSimilar() == nil {
		t.Errorf("%v is decoded as %+v, %v", request, got, err)
	}
	response := cross(t, BatchResponseFor(request, answers)).(*pb.BatchResponse)
	got, err := BatchResult(response)
	if err != nil || !reflect.DeepEqual(got, answers) || len(response.Compact.Records) != 3 {
		t.Fatalf("%v is decoded as %+v, %v", response, got, err)
	}
	slices.Reverse(response.Compact.Records)
	if _, err := BatchResult(response); err == nil {
		t.Error("records that are out of order were decoded")
	}
	whole, _ := BatchRequest(operations)
	if response := BatchResponseFor(whole, answers); response.Compact != nil {
		t.Errorf("an older client gets %v", response)
	}
}

func TestCompactBatch_InvalidRequest(t *testing.T) {
	request := func(change func(template *registry.ProcessRegistration), similar int) *pb.BatchRequest {
		template := similarChild(0)
		change(&template)
		m := compactRequest(t, operation.RegisterProcess{Registration: template})
		short := &pb.BatchOperation_RegisterSimilar{RegisterSimilar: &pb.SimilarRegistration{Id: "id", ParentName: "name"}}
		m.Operations = append(m.Operations, slices.Repeat([]*pb.BatchOperation{{Operation: short}}, similar)...)
		return m
	}
	large := registry.JSON(`"` + strings.Repeat("x", 30<<10) + `"`)
	unchanged := func(*registry.ProcessRegistration) {}
	for name, test := range map[string]struct {
		request *pb.BatchRequest
		code    registry.Code
	}{
		"a full batch":       {request(unchanged, 99), 0},
		"too many":           {request(unchanged, 100), registry.CodeTooLarge},
		"a large input":      {request(func(r *registry.ProcessRegistration) { r.Input.Metadata = large }, 99), 0},
		"a large template":   {request(func(r *registry.ProcessRegistration) { r.Identity.Definition = large }, 99), registry.CodeTooLarge},
		"no template":        {&pb.BatchRequest{Operations: request(unchanged, 1).Operations[1:]}, registry.CodeInvalidArgument},
		"no parent":          {request(func(r *registry.ProcessRegistration) { r.Parent = nil }, 1), registry.CodeInvalidArgument},
		"another input type": {request(func(r *registry.ProcessRegistration) { r.Input.Kind = registry.InputEngine }, 1), registry.CodeInvalidArgument},
	} {
		_, err := BatchArguments(test.request)
		if (err == nil) != (test.code == 0) || err != nil && registry.CodeOf(err) != test.code {
			t.Errorf("%s: %v, want %v", name, err, test.code)
		}
	}
}
