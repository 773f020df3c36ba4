package wire

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// BatchRequest encodes a batch. It returns InvalidArgument for an unknown operation type.
func BatchRequest(operations []registry.Operation) (*pb.BatchRequest, error) {
	return batchRequest(operations, false)
}

// CompactBatchRequest is like [BatchRequest], but shortens similar registrations.
func CompactBatchRequest(operations []registry.Operation) (*pb.BatchRequest, error) {
	return batchRequest(operations, true)
}

func batchRequest(operations []registry.Operation, shorten bool) (*pb.BatchRequest, error) {
	out := &pb.BatchRequest{Operations: make([]*pb.BatchOperation, len(operations))}
	var template registry.ProcessRegistration
	for i, op := range operations {
		m := new(pb.BatchOperation)
		out.Operations[i] = m
		if register, ok := op.(operation.RegisterProcess); ok && shorten {
			if r := &register.Registration; rules.Similar(&template, r) && sendable(r) {
				m.Operation = &pb.BatchOperation_RegisterSimilar{RegisterSimilar: variationToPB(r)}
				continue
			}
			template = register.Registration
		}
		if !setOperation(m, op) {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "operations", Operation: new(uint64(i))},
				"operation %d of the batch has unsupported type %T: use an operation from package registry/operation", i, op)
		}
	}
	return out, nil
}

// BatchArguments decodes the operations of a batch. It expands similar registrations, which then share
// memory with their template.
func BatchArguments(m *pb.BatchRequest) ([]registry.Operation, error) {
	if err := checkExpansion(m); err != nil {
		return nil, err
	}
	operations := make([]registry.Operation, len(m.GetOperations()))
	var template registry.ProcessRegistration
	for i, m := range m.GetOperations() {
		var err error
		if similar := m.GetRegisterSimilar(); similar != nil {
			register := operation.RegisterProcess{Registration: template}
			err = vary(&register.Registration, similar)
			operations[i] = register
		} else {
			operations[i], err = operationFromPB(m)
		}
		if err != nil {
			return nil, atOperation(i, err)
		}
		if m.GetRegisterProcess() != nil {
			template = operations[i].(operation.RegisterProcess).Registration
		}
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
