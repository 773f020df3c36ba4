package wire

import (
	"reflect"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// someOperations are one of each sort, every field set.
func someOperations() []registry.Operation {
	return []registry.Operation{
		wiretest.Full[operation.RegisterProcess](1), wiretest.Full[operation.SetExternalRef](2),
		wiretest.Full[operation.CompleteProcess](3), wiretest.Full[operation.RecordFirstStarted](4),
		wiretest.Full[operation.RequestProcessAbandon](5), wiretest.Full[operation.SetProcessWait](6),
		wiretest.Full[operation.ClearProcessWait](7), wiretest.Full[operation.AppendEvent](8),
		wiretest.Full[operation.AckWake](9), wiretest.Full[operation.GrantHandle](10),
		wiretest.Full[operation.RevokeHandle](11), wiretest.Full[operation.TransferHandleGrants](12),
		wiretest.Full[operation.DeleteSessionProcessState](13), wiretest.Full[operation.ClaimProcessLease](14),
		wiretest.Full[operation.ReclaimProcessLease](15), wiretest.Full[operation.RenewProcessLease](16),
		wiretest.Full[operation.CompleteProcessLease](17), wiretest.Full[operation.ReleaseForRetry](18),
		wiretest.Full[operation.Park](19), wiretest.Full[operation.UpdateProcess](20),
	}
}

func TestEveryOperationOfABatchCrossesTheWire(t *testing.T) {
	operations := someOperations()
	fields := (&pb.BatchOperation{}).ProtoReflect().Descriptor().Oneofs().ByName("operation").Fields()
	if len(operations) != fields.Len()-1 { // register_similar is no operation of its own
		t.Errorf("%d operations here, the .proto file has %d", len(operations), fields.Len())
	}
	request, err := BatchRequest(operations)
	if err != nil {
		t.Fatal(err)
	}
	got, err := BatchArguments(cross(t, request).(*pb.BatchRequest))
	if err != nil {
		t.Fatal(err)
	}
	for i, operation := range operations {
		if !reflect.DeepEqual(got[i], operation) {
			t.Errorf("sent    %+v\narrived %+v", operation, got[i])
		}
	}
}

type strange struct{ registry.Operation }

func TestOperationsThatAreNoneAreRefusedByNumber(t *testing.T) {
	_, err := BatchRequest([]registry.Operation{operation.AckWake{}, strange{}})
	if e, ok := err.(*registry.Error); !ok || e.Code != registry.CodeInvalidArgument || *e.Fields.Operation != 1 {
		t.Errorf("%v", err)
	}
	ack := &pb.BatchOperation{Operation: &pb.BatchOperation_AckWake{AckWake: &pb.AckWakeRequest{}}}
	for name, spoilt := range map[string]*pb.BatchOperation{
		"missing":          {},
		"without contents": {Operation: &pb.BatchOperation_GrantHandle{GrantHandle: &pb.GrantHandleRequest{}}},
	} {
		_, err := BatchArguments(&pb.BatchRequest{Operations: []*pb.BatchOperation{ack, spoilt}})
		if e, ok := err.(*registry.Error); !ok || e.Code != registry.CodeInvalidArgument || *e.Fields.Operation != 1 || e.Fields.OperationCode != "InvalidArgument" {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEveryAnswerOfABatchCrossesTheWire(t *testing.T) {
	answers := []registry.OperationAnswer{{}, wiretest.Full[registry.OperationAnswer](1), wiretest.Full[registry.OperationAnswer](2)}
	crossed := cross(t, BatchResponse(answers)).(*pb.BatchResponse)
	got, err := BatchResult(crossed)
	if err != nil || !reflect.DeepEqual(got, answers) {
		t.Errorf("sent    %+v\narrived %+v (%v)", answers, got, err)
	}
	if _, err := BatchResult(&pb.BatchResponse{Answers: []*pb.BatchAnswer{{Grant: &pb.ProcessHandleGrant{}, Record: &pb.ProcessRecord{}}}}); err == nil {
		t.Error("an answer with half a record was taken")
	}
}
