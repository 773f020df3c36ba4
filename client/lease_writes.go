package client

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// The methods below are the writes of registry.Registry, bound to the lease's process and fence.
// Once the lease is no longer trusted they send nothing, and return ErrLeaseLost or ErrLeaseClosed.
// A Fenced response ends the handle immediately.

// AppendEvent is [Client.AppendEvent], fenced by the lease. Like every write through the handle, it
// sends nothing once the trust window has ended, and returns [ErrLeaseLost] or [ErrLeaseClosed].
func (l *Lease) AppendEvent(ctx context.Context, request registry.ProcessEventAppendRequest) (registry.ProcessEventAppendResult, error) {
	return withFence(l, func(processID string, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
		return l.registry.AppendEvent(ctx, processID, request, fence)
	})
}

// CompleteProcess is [Client.CompleteProcess], fenced by the lease. It does not release the lease.
func (l *Lease) CompleteProcess(ctx context.Context, output registry.ProcessAwaitOutput) (registry.ProcessRecord, error) {
	return withFence(l, func(processID string, fence *registry.Fence) (registry.ProcessRecord, error) {
		return l.registry.CompleteProcess(ctx, processID, output, fence)
	})
}

// CompleteAndRelease completes the process and releases the lease in one atomic write. A [Client]
// batches concurrent completions into one call. If the registry does not implement
// [registry.Batches], it only completes the process.
func (l *Lease) CompleteAndRelease(ctx context.Context, output registry.ProcessAwaitOutput) error {
	processID, fence, err := l.mayWrite()
	if err != nil {
		return err
	}
	err = errSendAlone
	if c, ok := l.registry.(*Client); ok {
		err = c.finish(ctx, registry.ProcessEnd{ProcessID: processID, Output: output, Fence: *fence})
	}
	if err == errSendAlone {
		err = l.completeAlone(ctx, output)
	}
	return l.noteCompletion(err)
}

// completeAlone makes the write of CompleteAndRelease in a call of its own.
func (l *Lease) completeAlone(ctx context.Context, output registry.ProcessAwaitOutput) error {
	processID, fence, err := l.mayWrite() // trust may have ended while the write was queued
	if err != nil {
		return err
	}
	batches, ok := l.registry.(registry.Batches)
	if !ok {
		_, err = l.registry.CompleteProcess(ctx, processID, output, fence)
		return err
	}
	_, err = batches.Batch(ctx, []registry.Operation{
		operation.CompleteProcess{ProcessID: processID, Output: output, Fence: fence},
		operation.CompleteProcessLease{Completion: registry.ProcessLeaseCompletion{ProcessID: processID, LeaseToken: fence.LeaseToken}},
	})
	return unbatchedError(err)
}

// noteCompletion ends the handle if a completion has released the lease or found it lost. It returns err.
func (l *Lease) noteCompletion(err error) error {
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.endIfRefused(err)
		return err
	}
	if _, released := l.registry.(registry.Batches); released {
		l.Close()
		return l.unlessReleased(context.Background(), func() error {
			l.endOtherHandles()
			l.released = true
			return nil
		})
	}
	return nil
}

// unbatchedError returns the error that a batch's rejected operation would have had on its own.
func unbatchedError(err error) error {
	var refused *registry.Error
	if !errors.As(err, &refused) || refused.Code != registry.CodeBatchRefused {
		return err
	}
	return registry.Errorf(registry.CodeByName(refused.Fields.OperationCode), refused.Fields, "%s", refused.Message)
}

// RecordFirstStarted is [Client.RecordFirstStarted] for the lease's owner, fenced by the lease.
// Only the first call by any owner takes effect, and the returned record names that owner.
// Spec A21.
func (l *Lease) RecordFirstStarted(ctx context.Context, startedAtMs uint64) (registry.ProcessRecord, error) {
	started := registry.ProcessStarted{Owner: l.Lease().Owner, StartedAtMs: startedAtMs}
	return withFence(l, func(processID string, fence *registry.Fence) (registry.ProcessRecord, error) {
		return l.registry.RecordFirstStarted(ctx, processID, started, fence)
	})
}

// SetProcessWait is [Client.SetProcessWait], fenced by the lease.
func (l *Lease) SetProcessWait(ctx context.Context, wait registry.WaitState) (registry.ProcessRecord, error) {
	return withFence(l, func(processID string, fence *registry.Fence) (registry.ProcessRecord, error) {
		return l.registry.SetProcessWait(ctx, processID, wait, fence)
	})
}

// ClearProcessWait is [Client.ClearProcessWait], fenced by the lease.
func (l *Lease) ClearProcessWait(ctx context.Context) (registry.ProcessRecord, error) {
	return withFence(l, func(processID string, fence *registry.Fence) (registry.ProcessRecord, error) {
		return l.registry.ClearProcessWait(ctx, processID, fence)
	})
}

// SetExternalRef is [Client.SetExternalRef], fenced by the lease.
func (l *Lease) SetExternalRef(ctx context.Context, ref registry.ProcessExternalRef) (registry.ProcessRecord, error) {
	return withFence(l, func(processID string, fence *registry.Fence) (registry.ProcessRecord, error) {
		return l.registry.SetExternalRef(ctx, processID, ref, fence)
	})
}

func withFence[T any](l *Lease, write func(processID string, fence *registry.Fence) (T, error)) (T, error) {
	processID, fence, err := l.mayWrite()
	if err != nil {
		var zero T
		return zero, err
	}
	answer, err := write(processID, fence)
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.endIfRefused(err)
	}
	return answer, err
}

// mayWrite returns an error if the lease is not trusted any more.
func (l *Lease) mayWrite() (processID string, fence *registry.Fence, err error) {
	now := l.lockAndCheckTime()
	defer l.mu.Unlock()
	if l.end != nil && l.trustLeft(now) == 0 {
		return "", nil, l.end
	}
	return l.lease.ProcessID, l.lease.Fence(), nil
}
