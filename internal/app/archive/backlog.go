package archive

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// A batch ends with the page that reaches one of the first two limits. The third bounds the partitions
// that a transaction locks.
const (
	batchFinishes = 5000
	batchBytes    = 8 << 20
	batchWeeks    = 8
)

var errUnknownCursor = errors.New("the cluster does not have the database's cursor")

// readPage reads a page after a cursor, or after the cluster's own if that is zero.
func (a *archiver) readPage(ctx context.Context, after cursor, afterEvent uint64) (registry.BacklogPage, error) {
	page, err := a.Cluster.ReadBacklog(ctx, after, afterEvent)
	switch {
	case registry.CodeOf(err) == registry.CodeInvalidArgument:
		return page, errUnknownCursor
	case err == nil && page.Archive.ID != a.id:
		return page, errChanged
	}
	return page, err
}

// readBatch reads the next finishes, each with all its events.
func (a *archiver) readBatch(ctx context.Context, after cursor) (batch registry.BacklogPage, err error) {
	if after == (cursor{}) {
		return batch, errUnknownCursor
	}
	weeks := make(map[time.Time]bool)
	for size := 0; len(batch.Finishes) < batchFinishes && size < batchBytes; {
		page, err := a.readPage(ctx, after, 0)
		if err != nil {
			return batch, err
		}
		batch.Archive = page.Archive
		for _, f := range page.Finishes {
			weeks[weekOf(timestamp(f.Record.EndedAtMs))] = true
			if len(weeks) > batchWeeks {
				return batch, nil
			}
			if err := a.readRest(ctx, after, &f); err != nil {
				return batch, err
			}
			batch.Finishes, after = append(batch.Finishes, f), f.Cursor
			size += sizeOf(batch.Finishes[len(batch.Finishes)-1:])
		}
		if after.Position == page.Archive.Last {
			break
		}
	}
	return batch, nil
}

// readRest reads the events that did not fit the page of the finish that follows a cursor.
func (a *archiver) readRest(ctx context.Context, after cursor, f *registry.Finish) error {
	for f.More {
		page, err := a.readPage(ctx, after, f.Events[len(f.Events)-1].Sequence)
		if err != nil {
			return err
		}
		if len(page.Finishes) == 0 || page.Finishes[0].Cursor != f.Cursor {
			return errChanged
		}
		f.Events, f.More = append(f.Events, page.Finishes[0].Events...), page.Finishes[0].More
	}
	return nil
}
