package values

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file puts moved step results back into the responses to reads. It does not depend on
// [Config.StepThreshold], which may have changed since. See spec 11.4.

// maxRestores limits the concurrent downloads of moved results.
const maxRestores = 128

var errSlowStore = errors.New("it does not respond in time")

// A Result is a step result for [Service.ReadMoved].
type Result struct {
	At     registry.ValueLocation
	SHA256 string
	// Value is nil if the result is another large value, or if Err is set: to Corrupt if the store has lost
	// it, and otherwise to Overloaded.
	Value registry.JSON
	Err   error
}

// ReadMoved downloads concurrently those of the results that were moved. The caller must have checked the
// right to read them. It gives up on a store that makes no progress, since a worker can read them later.
func (s *Service) ReadMoved(ctx context.Context, results []Result) {
	s.readMoved(ctx, results, s.patience)
}

func (s *Service) readMoved(ctx context.Context, results []Result, patience time.Duration) {
	if len(results) == 0 {
		return
	}
	rows := make(map[int]fsm.Value)
	err := s.read(ctx, func(v fsm.View) {
		for i, result := range results {
			if row, moved := v.MovedResult(result.At.ProcessID, result.SHA256); moved {
				rows[i] = row
			}
		}
	})
	if err != nil {
		for i := range results {
			results[i].Err = err
		}
		return
	}
	c := s.health.get()
	if c.failedProbes == 0 {
		s.download(ctx, results, rows, patience)
	}
	if len(rows) > 0 {
		err = s.unavailable(cmp.Or(ctx.Err(), errorOr(c.ReadError, errSlowStore)))
	}
	for i := range rows {
		results[i].Err = err
	}
}

func errorOr(text string, otherwise error) error {
	if text == "" {
		return otherwise
	}
	return errors.New(text)
}

// download fills in results, and deletes their indexes from rows. It does not wait for the downloads that
// it gives up, because those from a hung network file system ignore their context.
func (s *Service) download(ctx context.Context, results []Result, rows map[int]fsm.Value, patience time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type download struct {
		index int
		Result
	}
	done := make(chan download, len(rows))
	for i, row := range rows {
		result := results[i]
		go func() {
			select {
			case s.restoring <- struct{}{}:
				defer func() { <-s.restoring }()
				result.Value, result.Err = s.readAll(ctx, row, result.At)
				done <- download{i, result}
			case <-ctx.Done():
			}
		}()
	}
	for len(rows) > 0 {
		select {
		case one := <-done:
			results[one.index] = one.Result
			delete(rows, one.index)
		case <-time.After(patience):
			return
		case <-ctx.Done():
			return
		}
	}
}

func (s *Service) readAll(ctx context.Context, row fsm.Value, at registry.ValueLocation) (registry.JSON, error) {
	object, err := s.open(ctx, row, at)
	if err != nil {
		return nil, err
	}
	defer object.Close()
	value := make(registry.JSON, row.Size)
	if _, err := io.ReadFull(object, value); err != nil {
		return nil, err
	}
	return value, nil
}

// restore puts the moved results back into events. It returns why one could not be, preferably a transient
// reason.
func (s *Service) restore(ctx context.Context, events []*registry.ProcessEvent, patience time.Duration) (failure error) {
	results := make([]Result, len(events))
	for i, e := range events {
		results[i] = Result{At: registry.ValueLocation{ProcessID: e.ProcessID, Entry: strconv.FormatUint(e.Sequence, 10)}, SHA256: e.Large.SHA256}
	}
	s.readMoved(ctx, results, patience)
	for i, result := range results {
		switch {
		case result.Value != nil:
			journal.Restore(events[i], result.Value)
		case result.Err != nil && (failure == nil || errors.Is(failure, registry.ErrCorrupt)):
			failure = result.Err
		}
	}
	return failure
}

// appendReferences appends the events that may have a moved result.
func appendReferences(to []*registry.ProcessEvent, events []registry.ProcessEvent) []*registry.ProcessEvent {
	for i := range events {
		if e := &events[i]; e.Large != nil && e.EventType == rules.EventStep {
			to = append(to, e)
		}
	}
	return to
}

type eventPage = registry.Page[registry.ProcessEvent]

// EventsAfter is [registry.Events.EventsAfter] with the moved results. One that cannot be read now stays
// a reference for a caller that accepts large values, and fails the call of any other.
func (s *Service) EventsAfter(ctx context.Context, processID string, afterSequence uint64, page registry.PageRequest) (eventPage, error) {
	return s.readEvents(ctx, processID, func(ctx context.Context) (eventPage, error) {
		return s.node.EventsAfter(ctx, processID, afterSequence, page)
	})
}

// RecentEvents is like [Service.EventsAfter].
func (s *Service) RecentEvents(ctx context.Context, processID string, limit uint64, page registry.PageRequest) (eventPage, error) {
	return s.readEvents(ctx, processID, func(ctx context.Context) (eventPage, error) {
		return s.node.RecentEvents(ctx, processID, limit, page)
	})
}

func (s *Service) readEvents(ctx context.Context, processID string, read func(context.Context) (eventPage, error)) (eventPage, error) {
	page, err := read(registry.WithLargeValues(ctx))
	if err != nil {
		return page, err
	}
	references := appendReferences(nil, page.Items)
	if registry.OptionsFrom(ctx).LargeValues {
		_ = s.restore(ctx, references, s.patience) // ReadValue reports the error
		return page, nil
	}
	if err := s.restore(ctx, references, moveTimeout); err != nil {
		return eventPage{}, err
	}
	if slices.ContainsFunc(page.Items, func(e registry.ProcessEvent) bool { return e.Large != nil }) {
		return eventPage{}, rules.LargeValueUnsupported(processID)
	}
	return page, nil
}

// ReadBacklog is [registry.Archiving.ReadBacklog] with the moved results. It fails while the store is
// unavailable. A result that the store has lost stays a reference, or else it would stop the archive for good.
func (s *Service) ReadBacklog(ctx context.Context, after registry.ArchiveCursor, afterEvent uint64) (registry.BacklogPage, error) {
	page, err := s.node.ReadBacklog(ctx, after, afterEvent)
	if err != nil {
		return page, err
	}
	var references []*registry.ProcessEvent
	for _, finish := range page.Finishes {
		references = appendReferences(references, finish.Events)
	}
	if err := s.restore(ctx, references, moveTimeout); err != nil && !errors.Is(err, registry.ErrCorrupt) {
		return registry.BacklogPage{}, err
	}
	return page, nil
}
