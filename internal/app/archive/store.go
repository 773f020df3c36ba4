package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// errChanged means that the database or the cluster has changed since it was read.
var errChanged = errors.New("the archive changed while it was being read")

// load reads what the database has stored.
func (d *Database) load(ctx context.Context) (held *contents, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	err = d.transact(ctx, forRead, func(tx *sql.Tx) (err error) {
		held, err = readContents(ctx, tx)
		return err
	})
	return held, err
}

func readContents(ctx context.Context, tx *sql.Tx) (*contents, error) {
	c, version := new(contents), 0
	err := tx.QueryRowContext(ctx, `SELECT schema_version, archive_id, cluster_id, history, position FROM archive_state`).
		Scan(&version, &c.archiveID, &c.clusterID, &c.tip.History, &c.tip.Position)
	if err != nil {
		return nil, fmt.Errorf("read archive_state: %w", err)
	}
	if err := checkVersion(version); err != nil {
		return nil, err
	}
	// Spans only grow, so these include the tip.
	result, err := tx.QueryContext(ctx, `SELECT history, first_position, last_position, previous_history, previous_position FROM archive_ranges ORDER BY first_position`)
	return c, each(result, err, func(scan func(...any) error) error {
		var s span
		err := scan(&s.history, &s.first, &s.last, &s.previous.History, &s.previous.Position)
		c.spans = append(c.spans, s)
		return err
	})
}

// moveTip runs a transaction that moves the tip, provided that it is still where held has it. That
// comparison, not the lease, keeps a paused archiver from storing anything twice.
func (d *Database) moveTip(ctx context.Context, held *contents, clusterID string, tip cursor, body func(*sql.Tx) error) error {
	return d.transact(ctx, forWrite, func(tx *sql.Tx) error {
		result, err := tx.ExecContext(ctx,
			`UPDATE archive_state SET cluster_id = $1, history = $2, position = $3 WHERE archive_id = $4 AND history = $5 AND position = $6 AND schema_version = $7 AND cluster_id = $8`,
			clusterID, integer(tip.History), integer(tip.Position), held.archiveID, integer(held.tip.History), integer(held.tip.Position), schemaVersion, held.clusterID)
		if err != nil {
			return err
		}
		if count, err := result.RowsAffected(); err != nil || count == 0 {
			return errChanged
		}
		return body(tx)
	})
}

// bind records the cluster to which the database belongs, and leaves the tip where it is.
func (d *Database) bind(ctx context.Context, held *contents, clusterID string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return d.moveTip(ctx, held, clusterID, held.tip, func(*sql.Tx) error { return nil })
}

func (d *Database) addSpan(ctx context.Context, tx *sql.Tx, s span, clusterID string, gap bool) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO archive_ranges VALUES ($1, $2, $3, $4, $5, $6, $7, $8)
		ON CONFLICT (history, first_position) DO UPDATE SET last_position = excluded.last_position WHERE excluded.last_position > archive_ranges.last_position`,
		integer(s.history), integer(s.first), integer(s.last), integer(s.previous.History), integer(s.previous.Position), clusterID, d.time(time.Now()), gap)
	return err
}

// startAt makes the cluster's cursor the tip, although the database lacks it. Unless the database is new,
// that records a gap.
func (d *Database) startAt(ctx context.Context, held *contents, archive *registry.Archive) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	at := archive.Cursor
	return d.moveTip(ctx, held, archive.ClusterID, at, func(tx *sql.Tx) error {
		gap := held.tip != cursor{} || at.Position != archive.First
		return d.addSpan(ctx, tx, span{at.History, at.Position, at.Position, held.tip}, archive.ClusterID, gap)
	})
}

// switchTo makes a stored cursor the tip. It marks the rows that do not lead to it as lost, unmarks those
// that do, and returns both counts. It has no timeout, because it may have months of rows to update.
func (d *Database) switchTo(ctx context.Context, held *contents, clusterID string, tip cursor) (lost, regained int64, err error) {
	mark := func(tx *sql.Tx, spans []span, lost bool) (total int64, err error) {
		for _, s := range spans {
			result, err := tx.ExecContext(ctx, `UPDATE jobs SET lost = $1 WHERE history = $2 AND position BETWEEN $3 AND $4`,
				lost, integer(s.history), integer(s.first), integer(s.last))
			if err != nil {
				return 0, err
			}
			count, _ := result.RowsAffected()
			total += count
		}
		return total, nil
	}
	lostSpans, regainedSpans := held.changes(tip)
	err = d.moveTip(ctx, held, clusterID, tip, func(tx *sql.Tx) (err error) {
		if lost, err = mark(tx, lostSpans, true); err == nil {
			regained, err = mark(tx, regainedSpans, false)
		}
		return err
	})
	return lost, regained, err
}

// store inserts the finishes that follow the tip, and moves the tip to the last one.
func (d *Database) store(ctx context.Context, held *contents, clusterID string, finishes []registry.Finish) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout+time.Duration(sizeOf(finishes)>>20)*time.Second)
	defer cancel()
	return d.moveTip(ctx, held, clusterID, finishes[len(finishes)-1].Cursor, func(tx *sql.Tx) error {
		for _, s := range held.extended(finishes) {
			if err := d.addSpan(ctx, tx, s, clusterID, false); err != nil {
				return err
			}
		}
		present, err := d.present(ctx, tx, finishes)
		if err != nil {
			return err
		}
		all := make(rows)
		for i := range finishes {
			f := &finishes[i]
			key := finishKey{f.Record.ID, integer(f.Record.Life), timestamp(f.Record.EndedAtMs)}
			switch lost, found := present[key]; {
			case !found:
				if err := all.addFinish(f); err != nil {
					return err
				}
			case lost: // the cluster has it, so it is part of the current history after all
				if _, err := tx.ExecContext(ctx, `UPDATE jobs SET lost = false, history = $1, position = $2 WHERE job_id = $3 AND generation = $4 AND finished_at = $5`,
					integer(f.Cursor.History), integer(f.Cursor.Position), key.id, key.generation, d.time(key.at)); err != nil {
					return err
				}
			}
		}
		return d.insert(ctx, tx, all)
	})
}

// extended returns the spans that cover finishes after the tip. The first may be an existing one.
func (c *contents) extended(finishes []registry.Finish) (spans []span) {
	previous := c.tip
	if i := c.find(previous); i >= 0 && finishes[0].Cursor.History == previous.History {
		spans = append(spans, c.spans[i])
	}
	for _, f := range finishes {
		if len(spans) == 0 || f.Cursor.History != previous.History {
			spans = append(spans, span{history: f.Cursor.History, first: f.Cursor.Position, previous: previous})
		}
		spans[len(spans)-1].last, previous = f.Cursor.Position, f.Cursor
	}
	return spans
}

// finishKey identifies a finish without its revision, which differs if the job has changed since and a
// new registration has appended it again.
type finishKey struct {
	id         string
	generation int64
	at         time.Time
}

// present returns the finishes that have a row already, and whether that is marked as lost.
func (d *Database) present(ctx context.Context, tx *sql.Tx, finishes []registry.Finish) (map[finishKey]bool, error) {
	ids := make([]string, len(finishes))
	first, last := finishes[0].Record.EndedAtMs, uint64(0)
	for i, f := range finishes {
		ids[i], first, last = f.Record.ID, min(first, f.Record.EndedAtMs), max(last, f.Record.EndedAtMs)
	}
	present := make(map[finishKey]bool)
	result, err := tx.QueryContext(ctx, `SELECT job_id, generation, finished_at, lost FROM jobs WHERE job_id IN (`+d.elements()+`) AND finished_at BETWEEN $2 AND $3`,
		marshal(ids), d.time(timestamp(first)), d.time(timestamp(last)))
	return present, each(result, err, func(scan func(...any) error) error {
		var key finishKey
		var lost bool
		err := scan(&key.id, &key.generation, (*scannedTime)(&key.at), &lost)
		present[key] = lost
		return err
	})
}

// sizeOf estimates the bytes of user data in finishes.
func sizeOf(finishes []registry.Finish) (size int) {
	for _, f := range finishes {
		if r := f.Record; r != nil {
			in, out := &r.Input, r.Status.AwaitOutput
			size += len(in.Metadata) + len(in.Call) + len(in.Payload) + len(in.TurnInput) + len(in.CreateRequest) + len(out.Value) + len(out.Raw) + len(out.Message)
		}
		for i := range f.Events {
			size += 200 + len(f.Events[i].Payload)
		}
	}
	return size
}
