package decide

import (
	"context"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// Batch implements registry.Batches. Each operation's method runs twice: first up to the point
// where it proposes, and again to build its response once the whole batch has been applied as one
// command. Batches therefore need no per-operation code, at the cost of validating and hashing each
// request twice.
func (r *Registry) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	if len(operations) == 0 {
		return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "operations"}, "the batch is empty: add at least one operation")
	}
	if count, limit := uint64(len(operations)), uint64(registry.MaxBatchOperations); count > limit {
		return nil, registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "operations", Limit: &limit, Value: &count},
			"the batch has %d operations, the limit is %d: split it", count, limit)
	}
	logs := make([]operationLog, len(operations))
	work, registers := rules.NewWork(ctx), make(map[string]bool, len(operations))
	operationCtx := unstamped(ctx)
	shared := *r
	shared.work = work
	run := func(i int) (registry.OperationAnswer, error) {
		alone := shared
		alone.log = &logs[i]
		return operations[i].Do(operationCtx, &alone)
	}
	propose := r.propose
	for i := range operations {
		if err := rules.ValidatePresent("operations", operations[i]); err != nil {
			return nil, refusedAt(i, err)
		}
		if register, ok := operations[i].(operation.RegisterProcess); ok {
			if shared.template == nil {
				shared.template = new(template)
			}
			// A batch may have many, and the method would allocate a record for each.
			body, err := shared.prepareRegistration(operationCtx, register.Registration)
			if err != nil {
				return nil, refusedAt(i, err)
			}
			if isNumberedCopy(ctx, &body.Registration) {
				logs[i].copied, propose = &body.Registration, r.proposeCopies
			}
			registers[body.Registration.ID] = true
			logs[i].decision = command(body, nil)
			continue
		}
		logs[i].Log = r.log
		if _, err := run(i); err == nil {
			return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "operations"}, "operation %d writes nothing: a batch holds writes only", i)
		} else if err != errDecided {
			return nil, refusedAt(i, err)
		}
	}
	var decided fsm.Command
	result, err := propose(ctx, func(records Records) (_ fsm.Command, err error) {
		for i := range logs {
			if logs[i].copied == nil {
				continue
			}
			if err := r.checkCopy(ctx, records, logs[i].copied); err != nil {
				return fsm.Command{}, refusedAt(i, err)
			}
		}
		*work = *rules.NewWork(ctx)
		decided, err = decideBatch(records, logs, registers)
		return decided, err
	})
	if err != nil {
		return nil, err
	}
	if result.Again && !slices.EqualFunc(decided.Body.(*fsm.Batch).Commands(), result.Batch, isResultOf) {
		return nil, reusedRequestID(ctx)
	}
	answers := make([]registry.OperationAnswer, len(operations))
	for i := range operations {
		// Most operations are registrations or events, and hashing one costs more than applying it.
		switch op := operations[i].(type) {
		case operation.RegisterProcess:
			answers[i].Record = new(result.Batch[i].Process.Record())
		case operation.AppendEvent:
			answers[i].Append = new(appendResult(&op.Request, &result.Batch[i]))
		default:
			logs[i].result = &result.Batch[i]
			if answers[i], err = run(i); err != nil {
				return nil, err
			}
		}
	}
	return answers, nil
}

// isResultOf reports whether a cached result has the parts from which an operation builds its
// response.
func isResultOf(c fsm.Command, result fsm.Result) bool {
	switch c.Body.Kind() {
	case fsm.KindRegisterProcess, fsm.KindSetExternalRef, fsm.KindCompleteProcess, fsm.KindRecordFirstStarted,
		fsm.KindRequestProcessAbandon, fsm.KindSetProcessWait, fsm.KindClearProcessWait, fsm.KindUpdateProcess:
		return result.Process != nil
	case fsm.KindAppendEvent:
		return result.Event != nil
	case fsm.KindClaimProcessLease, fsm.KindReclaimProcessLease, fsm.KindRenewProcessLease:
		return result.Lease != nil
	case fsm.KindDeleteSessionProcessState:
		return result.DeletedSession != nil
	}
	return true
}

// operationLog is a fake log that captures the decision of one operation in a batch.
type operationLog struct {
	Log
	decision Decision
	// copied is set if the operation registers a numbered copy.
	copied *registry.ProcessRegistration
	// result is nil until the batch is applied.
	result *fsm.Result
}

// errDecided aborts the first run of an operation.
var errDecided = errors.New("decided and not applied yet")

func (l *operationLog) Propose(_ context.Context, decide Decision) (fsm.Result, error) {
	if l.result != nil {
		return *l.result, nil
	}
	l.decision = decide
	return fsm.Result{}, errDecided
}

// decideBatch decides the operations in their order. Each operation sees the
// processes that earlier ones register.
func decideBatch(records Records, logs []operationLog, registers map[string]bool) (fsm.Command, error) {
	seen := batchRecords{Records: records, registers: registers, changed: make(map[string]*registry.ProcessRecord), retried: make(map[string][]registry.StepFailure)}
	commands := make([]fsm.Command, 0, len(logs))
	for i := range logs {
		c, err := logs[i].decision(&seen)
		if err != nil {
			return fsm.Command{}, refusedAt(i, err)
		}
		if body, ok := c.Body.(*fsm.RegisterProcess); ok && i > 0 {
			prepareSpawn(commands[i-1], body)
		}
		if len(registers) < len(logs) { // registrations do not depend on each other
			seen.add(&c)
		}
		commands = append(commands, c)
	}
	newBatch := fsm.NewBatch
	if machine, ok := records.(*fsm.Machine); ok {
		newBatch = machine.NewBatch
	}
	body, err := newBatch(commands)
	if err != nil {
		return fsm.Command{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "operations"}, "the operations do not form a valid batch: %v", err)
	}
	return fsm.Command{Body: body}, nil
}

// refusedAt returns the error for a batch with an invalid operation. It keeps the operation's code,
// because the batch was never proposed.
func refusedAt(position int, err error) error {
	var refusal *registry.Error
	if !errors.As(err, &refusal) {
		return err
	}
	named, index := *refusal, uint64(position)
	named.Fields.Operation, named.Fields.OperationCode = &index, refusal.Code.String()
	return &named
}

// batchRecords overlays the state's records with the processes and event types that the batch adds.
type batchRecords struct {
	Records
	// registers has the IDs of all registrations in the batch, including later ones.
	registers map[string]bool
	changed   map[string]*registry.ProcessRecord
	// retried holds, by process, the step failures that the batch appends.
	retried map[string][]registry.StepFailure
}

func (b *batchRecords) Process(id string) *registry.ProcessRecord {
	if record := b.changed[id]; record != nil {
		return record
	}
	return b.Records.Process(id)
}

// add records a new process, or event types added to an existing one. A command for a process that
// the same batch registers names no generation, because none exists yet.
func (b *batchRecords) add(c *fsm.Command) {
	switch body := c.Body.(type) {
	case *fsm.RegisterProcess:
		if record := body.Record(); b.Process(record.ID) == nil {
			b.changed[record.ID] = &record
		}
	case *fsm.AppendEvent:
		if body.Effect != nil && body.Effect.Failing != nil {
			b.retried[body.ProcessID] = append(b.retried[body.ProcessID], *body.Effect.Failing)
		}
		b.dropLife(c, body.ProcessID)
	case *fsm.UpdateProcess:
		if old := b.Process(body.ProcessID); old != nil && len(body.EventTypes) > 0 {
			record := *old
			record.EventTypes = slices.Concat(record.EventTypes, body.EventTypes)
			b.changed[record.ID] = &record
		}
		b.dropLife(c, body.ProcessID)
	}
}

func (b *batchRecords) dropLife(c *fsm.Command, processID string) {
	if record := b.changed[processID]; record != nil && record.Life == 0 {
		c.Life = nil
	}
}
