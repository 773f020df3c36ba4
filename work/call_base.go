package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// read brings the journal up to date. A named call, or one in a job that cleans up, does so even if
// ctx is done, because it still returns recorded outcomes.
func (c *call) read(ctx context.Context, number uint64) error {
	j := &c.run.journal
	if j.lastRead >= number {
		return nil
	}
	if !c.named && !c.run.cleansUp() {
		return c.run.readJournal(ctx, number)
	}
	ctx = c.run.whileLeased(ctx)
	var err error
	j.unlocked(func() {
		err = c.run.store(ctx, func(ctx context.Context) error {
			j.mu.Lock()
			defer j.mu.Unlock()
			return c.run.readJournal(ctx, number)
		})
	})
	return c.workerError(err)
}

// end ends the attempt, and returns the error for the handler.
func (c *call) end(reason error) error {
	for s := c.step; s != nil; s = s.parent {
		s.stopped = true
	}
	return c.halt(reason)
}

// workerError handles an error that is not the step's. After a named call it ends the attempt, so that a
// handler cannot mistake it for a failure and fall back.
func (c *call) workerError(err error) error {
	if err != nil && c.named {
		return c.end(err)
	}
	return err
}

// stopError returns the error that has ended the attempt, or nil.
func (c *call) stopError() error {
	if c.stop != nil {
		return c.end(c.stop)
	}
	if c.named {
		return c.workerError(c.run.abortReason())
	}
	return nil
}

// writeError handles the error, if any, with which an entry was not stored.
func (c *call) writeError(entry *journal.Entry, err error) error {
	if entry.Child != "" && errors.Is(err, registry.ErrLifeEnded) {
		c.run.journal.children.forgetFailures()
		return errChildContinued
	}
	if entry.Prompt != nil && journal.NeverStored(err) {
		return c.end(Fail(FailureInvalidStep, fmt.Errorf("question %q: %w", entry.Path, err)))
	}
	if entry.Prompt != nil && errors.Is(err, registry.ErrUnsupported) {
		return c.end(Code(FailureUnsupported, err))
	}
	if journal.NeverStored(err) {
		err = c.run.unstorableResult(cmp.Or(entry.Name, entry.Path.String()), err)
	}
	return c.workerError(err)
}

// missing ends the attempt because an outcome refers to an event that is not in the journal.
func (c *call) missing(path journal.Path, what string) error {
	return c.end(Code(FailureStepChanged, fmt.Errorf("the journal has the outcome of %q, but not its %s", path, what)))
}

// download is [Run.download] for a call, and ends the attempt after an error.
func (c *call) download(at registry.ValueLocation) (value registry.JSON, err error) {
	c.run.journal.unlocked(func() { value, err = c.run.download(at) })
	if err != nil {
		return nil, c.end(err)
	}
	return value, nil
}

// valueOf returns the value of an entry.
func (c *call) valueOf(entry *journal.Entry) (registry.JSON, error) {
	switch {
	case entry.Large == nil:
		return entry.Value, nil
	case entry == c.written:
		return c.writtenValue, nil
	}
	at := registry.ValueLocation{ProcessID: c.run.ID(), Entry: strconv.FormatUint(entry.Sequence, 10), Life: c.run.process.Life}
	return c.run.worker.journals.cachedValue(entry.Large, func() (registry.JSON, error) { return c.download(at) })
}

func (c *call) dueTime(timer journal.Path) (time.Time, error) {
	start := c.replay.Start(timer)
	if start == nil {
		return time.Time{}, c.missing(timer, "start")
	}
	return timeOf(start.DueMs()), nil
}
