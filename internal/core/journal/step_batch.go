package journal

import (
	"cmp"
	"errors"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// Write is an entry to record, and the child to register with it, if any.
type Write struct {
	Entry *Entry
	Child *registry.ProcessRegistration
	// Atomic puts this write and all that follow it into one batch.
	Atomic bool
}

// maxBatchBytes leaves room in a request for one write of the maximum size.
const maxBatchBytes = registry.MaxRequestBytes / 4

// Batch returns the operations for as many of the writes as fit into one atomic batch. appends has, for
// each of those, the index of the operation that appends its entry.
func Batch(jobID string, fence *registry.Fence, writes []Write) (operations []registry.Operation, appends []int, err error) {
	bytes, firstAtomic := 0, -1
	for i, next := range writes {
		if next.Atomic && firstAtomic < 0 {
			firstAtomic = i
		}
		if firstAtomic < 0 && (bytes >= maxBatchBytes || len(operations)+2 > registry.MaxBatchOperations) {
			break
		}
		request, err := next.Entry.Request()
		if err != nil {
			return nil, nil, err
		}
		appends = append(appends, len(operations))
		operations = append(operations, operation.AppendEvent{ProcessID: jobID, Request: request, Fence: fence})
		bytes += len(request.Payload) + len(request.Replay.Key)
		if next.Child != nil {
			operations = append(operations, operation.RegisterProcess{Registration: *next.Child})
			bytes += rules.RegistrationBytes(next.Child)
		}
	}
	if firstAtomic > 0 && (bytes > maxBatchBytes+registry.MaxJSONBytes || len(operations) > registry.MaxBatchOperations) {
		return operations[:appends[firstAtomic]], appends[:firstAtomic], nil
	}
	return operations, appends, nil
}

// Unbatched returns the error of a batch as that of its rejected operation, because a handler knows of
// no batch.
func Unbatched(err error) error {
	refused, ok := errors.AsType[*registry.Error](err)
	if !ok || refused.Code != registry.CodeBatchRefused {
		return err
	}
	_, reason, _ := strings.Cut(refused.Message, ": ")
	return registry.Errorf(registry.CodeByName(refused.Fields.OperationCode), refused.Fields, "%s", cmp.Or(reason, refused.Message))
}

// NeverStored reports whether the registry rejected a value permanently.
func NeverStored(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeInvalidArgument, registry.CodeTooLarge, registry.CodePayloadRejected:
		return !rules.RejectedByProxy(err) // another worker may have another route
	}
	return false
}

// TooManyBytes reports whether a job's result was rejected for its size, so that it belongs in the value
// store.
func TooManyBytes(err error, result registry.JSON) bool {
	return registry.CodeOf(err) == registry.CodeTooLarge && len(result) > registry.MaxJSONBytes/2
}
