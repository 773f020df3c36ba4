package wire

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// BatchRequest encodes a batch. It returns InvalidArgument for an unknown operation type.
func BatchRequest(operations []registry.Operation) (*pb.BatchRequest, error) {
	out := &pb.BatchRequest{Operations: make([]*pb.BatchOperation, len(operations))}
	for i, operation := range operations {
		out.Operations[i] = new(pb.BatchOperation)
		if !setOperation(out.Operations[i], operation) {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "operations", Operation: new(uint64(i))},
				"operation %d of the batch has unsupported type %T: use an operation from package registry/operation", i, operation)
		}
	}
	return out, nil
}

// BatchArguments decodes the operations of a batch.
func BatchArguments(m *pb.BatchRequest) ([]registry.Operation, error) {
	operations := make([]registry.Operation, len(m.GetOperations()))
	for i, m := range m.GetOperations() {
		operation, err := operationFromPB(m)
		if err != nil {
			return nil, atOperation(i, err)
		}
		operations[i] = operation
	}
	return operations, nil
}

// atOperation annotates an error with the index of the failed operation.
func atOperation(operation int, err error) error {
	if refusal, ok := err.(*registry.Error); ok {
		named := *refusal
		named.Fields.Operation, named.Fields.OperationCode = new(uint64(operation)), refusal.Code.String()
		named.Message = fmt.Sprintf("operation %d: %s", operation, refusal.Message)
		return &named
	}
	return err
}

func errUnknownOperation() error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "operation"}, "the operation is missing or unknown to this version")
}
