package model

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// Op is a call of the registry. Writes that a batch can hold are values of
// package registry, except claims, which need the token that was chosen. Other
// calls are types of this package with a method step.
type Op any

// The writes that are values of package registry.
type (
	RegisterProcess           = operation.RegisterProcess
	SetExternalRef            = operation.SetExternalRef
	CompleteProcess           = operation.CompleteProcess
	RecordFirstStarted        = operation.RecordFirstStarted
	RequestProcessAbandon     = operation.RequestProcessAbandon
	SetProcessWait            = operation.SetProcessWait
	ClearProcessWait          = operation.ClearProcessWait
	AppendEvent               = operation.AppendEvent
	AckWake                   = operation.AckWake
	GrantHandle               = operation.GrantHandle
	RevokeHandle              = operation.RevokeHandle
	TransferHandleGrants      = operation.TransferHandleGrants
	DeleteSessionProcessState = operation.DeleteSessionProcessState
	RenewProcessLease         = operation.RenewProcessLease
	CompleteProcessLease      = operation.CompleteProcessLease
	ReleaseForRetry           = operation.ReleaseForRetry
	Park                      = operation.Park
	UpdateProcess             = operation.UpdateProcess
)

// Name is the method that an operation calls.
func Name(op Op) string { return strings.TrimSuffix(reflect.TypeOf(op).Name(), "Operation") }

// Do carries out an operation as one command.
func (s *State) Do(op Op) Answer {
	defer s.changePhases()
	return s.do(op)
}

// do carries out an operation that may be part of a command.
func (s *State) do(op Op) Answer {
	defer s.forgetUnusedKeys()
	switch op := op.(type) {
	case interface{ step(s *State) Answer }:
		return op.step(s)
	case RegisterProcess:
		return register{Registration: op.Registration}.step(s)
	case SetExternalRef:
		return s.setExternalRef(op)
	case CompleteProcess:
		return s.completeProcess(op, nil)
	case RecordFirstStarted:
		return s.recordFirstStarted(op)
	case RequestProcessAbandon:
		return s.requestProcessAbandon(op)
	case SetProcessWait:
		return s.setProcessWait(op)
	case ClearProcessWait:
		return s.clearProcessWait(op)
	case AppendEvent:
		return s.appendEvent(op)
	case AckWake:
		return s.ackWake(op)
	case GrantHandle:
		return s.grantHandle(op)
	case RevokeHandle:
		return s.revokeHandle(op)
	case TransferHandleGrants:
		return s.transferHandleGrants(op)
	case DeleteSessionProcessState:
		return s.deleteSessionProcessState(op)
	case RenewProcessLease:
		return s.renewProcessLease(op)
	case CompleteProcessLease:
		return s.completeProcessLease(op)
	case ReleaseForRetry:
		return s.releaseForRetry(op)
	case Park:
		return s.park(op)
	case UpdateProcess:
		return s.updateProcess(op)
	}
	panic(fmt.Sprintf("the model has no operation %T", op))
}

// Operation returns a call as an operation of a batch, or nil if no batch can
// hold it.
func Operation(op Op) registry.Operation {
	switch op := op.(type) {
	case registry.Operation:
		return op
	case ClaimProcessLease:
		return operation.ClaimProcessLease{ProcessID: op.ProcessID, Owner: op.Owner, TTLMs: op.TTLMs}
	case ReclaimProcessLease:
		return operation.ReclaimProcessLease{ProcessID: op.ProcessID, Owner: op.Owner, Observed: op.Observed, Verdict: op.Verdict, TTLMs: op.TTLMs}
	}
	return nil
}

// AnswerOf converts the response to a batch operation.
func AnswerOf(answer registry.OperationAnswer) Answer {
	a := Answer{Record: answer.Record, Lease: answer.Lease, Deleted: answer.Deleted}
	if answer.Append != nil {
		a.Event, a.Delivery = &answer.Append.Event, answer.Append.WakeDelivery
	}
	if answer.Grant != nil {
		a.Grants = []registry.ProcessHandleGrant{*answer.Grant}
	}
	if claim := answer.Claim; claim != nil {
		if a.Lease = claim.Acquired; a.Lease == nil {
			a.Lease, a.Busy = claim.Busy, true
		}
	}
	return a
}

// Batch models spec A26. It works on a copy, which is dropped if an operation is rejected.
type Batch struct{ Ops []Op }

func (op Batch) step(s *State) Answer {
	next := s.Clone()
	var a Answer
	for i := range op.Ops {
		answer := next.do(op.Resolved(i))
		if answer.Code != 0 || answer.Busy {
			return refuseBatch(uint64(i), answer)
		}
		answer.Revision = next.Revision
		a.Batch = append(a.Batch, answer)
	}
	*s = *next
	return a
}

// Resolved returns an operation with what its place in the batch adds to it. See spec A35.
func (op Batch) Resolved(i int) Op {
	if child, ok := op.Ops[i].(RegisterProcess); ok && i > 0 {
		return register{Registration: child.Registration, Spawned: spawnedBy(op.Ops[i-1]) == child.Registration.ID}
	}
	return op.Ops[i]
}

func refuseBatch(operation uint64, answer Answer) Answer {
	fields, code := answer.Fields, answer.Code.String()
	if answer.Busy {
		fields, code = registry.Fields{ProcessID: answer.Lease.ProcessID, FencingToken: &answer.Lease.FencingToken}, "Busy"
	}
	fields.Operation, fields.OperationCode = &operation, code
	return Answer{Code: registry.CodeBatchRefused, Fields: fields}
}
