package registry

import "context"

// Batches applies several writes as one transaction. See spec A26.
type Batches interface {
	// Batch applies the operations atomically and in order, as one log entry. Each operation sees
	// the effects of the earlier ones and returns the result that it would return on its own. If an
	// operation is rejected, or a claim finds its lease busy, nothing is applied and the error is
	// BatchRefused, with that operation's index and code. Batch is safe for concurrent use.
	//
	// Errors: InvalidArgument (an empty batch or an invalid operation), TooLarge (more than
	// [MaxBatchOperations], or a request over [MaxRequestBytes]), BatchRefused, NotLeader,
	// NoLeader, Overloaded, OutcomeUnknown.
	Batch(ctx context.Context, operations []Operation) ([]OperationAnswer, error)
}

// Operation is one write in a batch. Package registry/operation has the implementations, whose
// fields are the arguments of the method of the same name.
type Operation interface {
	// Do runs the operation on its own, outside a batch.
	Do(ctx context.Context, r Batchable) (OperationAnswer, error)
}

// Batchable has a method for every [Operation].
type Batchable interface {
	Registry
	Queue
}

// OperationAnswer is the result of one [Operation]. Only the field that matches the return type of
// the operation's method is set.
type OperationAnswer struct {
	Record  *ProcessRecord
	Append  *ProcessEventAppendResult
	Grant   *ProcessHandleGrant
	Claim   *ProcessLeaseClaimOutcome
	Lease   *ProcessLease
	Deleted *ProcessSessionDeleteReport
}
