package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the relay's statements on holdfast_outbox and holdfast_outbox_rejected.

// Both databases know the octet_length of a value without reading the value.
var (
	columns      = `seq, nonce, job_id, kind, signal, options, octet_length(payload)`
	smallPayload = fmt.Sprintf(`CASE WHEN octet_length(payload) <= %d THEN payload END`, registry.MaxJSONBytes)
	rowSize      = fmt.Sprintf(`%d + octet_length(job_id) + coalesce(octet_length(kind), octet_length(signal)) + octet_length(options) +
		CASE WHEN octet_length(payload) <= %d THEN octet_length(payload) ELSE %[2]d END`, rowOverhead, registry.MaxJSONBytes)

	// newRows returns the first $1 rows, up to the first that exceeds batchBytes. It has no cursor, because a
	// transaction may commit after rows with a higher seq. Only sizes pass through the window, since SQLite
	// would copy every payload there.
	newRows = fmt.Sprintf(`SELECT %s, %s FROM holdfast_outbox WHERE NOT delayed AND seq <= (
			SELECT max(seq) FROM (
				SELECT seq, sum(size) OVER (ORDER BY seq) - size AS preceding_bytes FROM (
					SELECT seq, %s AS size FROM holdfast_outbox WHERE NOT delayed ORDER BY seq LIMIT $1) AS first
			) AS summed WHERE preceding_bytes < %d
		) ORDER BY seq`, columns, smallPayload, rowSize, batchBytes)
	delayedRows = fmt.Sprintf(`SELECT %s, NULL FROM holdfast_outbox WHERE delayed AND seq > $1 ORDER BY seq LIMIT %d`, columns, registry.MaxOutboxRows)
	listedRows  = fmt.Sprintf(`SELECT %s, %s FROM holdfast_outbox WHERE %s`, columns, smallPayload, listed)
)

// listed matches the rows of idLists. A nonce is random, so it need not be paired with its seq.
const listed = `seq {among $1} AND nonce IN ({numbers $2})`

func idLists(ids []rowID) []any {
	seqs, nonces := make([]int64, len(ids)), make([]int64, len(ids))
	for i, id := range ids {
		seqs[i], nonces[i] = id.seq, id.nonce
	}
	return []any{jsonList(seqs), jsonList(nonces)}
}

func jsonList[T int64 | string](list []T) string {
	text, _ := json.Marshal(list) // cannot fail for these types
	return string(text)
}

func (d *database) rows(ctx context.Context, query string, args ...any) (rows []*row, err error) {
	err = d.read(ctx, func(t transaction) error {
		err := t.each(func(result *sql.Rows) error {
			r := new(row)
			rows = append(rows, r)
			return result.Scan(&r.seq, &r.nonce, &r.jobID, &r.kind, &r.signal, &r.options, &r.payloadBytes, &r.payload)
		}, query, args...)
		if err != nil || len(rows) == 0 {
			return err
		}
		return t.awaitStandbys()
	})
	return rows, err
}

func (d *database) payload(ctx context.Context, id rowID) (payload string, err error) {
	err = d.read(ctx, func(t transaction) error {
		return t.queryRow(`SELECT payload FROM holdfast_outbox WHERE seq = $1 AND nonce = $2`, id.seq, id.nonce).Scan(&payload)
	})
	return payload, err
}

// changes is what one round does to the table.
type changes struct {
	accepted, delayed []rowID
	rejected          []rejection
}

type rejection struct {
	rowID
	reason *registry.Error
}

func (c *changes) reject(id rowID, reason error) {
	c.rejected = append(c.rejected, rejection{id, registry.AsError(reason)})
}

// addFinal adds the receipt of a row that is not delayed.
func (c *changes) addFinal(receipt registry.OutboxReceipt) {
	if id := parseRowID(receipt.RowID); receipt.Error != nil {
		c.reject(id, receipt.Error)
	} else {
		c.accepted = append(c.accepted, id)
	}
}

// maxRejected keeps a transaction within its timeout, because each rejection takes a round trip.
const maxRejected = 100

// record is idempotent.
func (d *database) record(ctx context.Context, fencingToken uint64, c changes) error {
	for len(c.rejected) > maxRejected {
		if err := d.record(ctx, fencingToken, changes{rejected: c.rejected[:maxRejected]}); err != nil {
			return err
		}
		c.rejected = c.rejected[maxRejected:]
	}
	if len(c.accepted)+len(c.delayed)+len(c.rejected) == 0 {
		return nil
	}
	return d.write(ctx, func(t transaction) error {
		if err := t.fence(fencingToken); err != nil {
			return err
		}
		finished := c.accepted
		for _, r := range c.rejected {
			if err := t.setAside(r, d.unicode); err != nil {
				return err
			}
			finished = append(finished, r.rowID)
		}
		if len(c.accepted) > 0 {
			if _, err := t.exec(supersede, idLists(c.accepted)...); err != nil {
				return err
			}
		}
		if err := t.change(`DELETE FROM holdfast_outbox`, finished, `true`); err != nil {
			return err
		}
		return t.change(`UPDATE holdfast_outbox SET delayed = true`, c.delayed, `NOT delayed`)
	})
}

// change fails if a row is still unchanged afterwards, because the next round would deliver it again.
func (t transaction) change(statement string, ids []rowID, unchanged string) error {
	if len(ids) == 0 {
		return nil
	}
	lists := idLists(ids)
	affected, err := t.exec(statement+` WHERE `+listed, lists...)
	if err != nil || affected == int64(len(ids)) {
		return err
	}
	var left int
	if err := t.queryRow(`SELECT count(*) FROM holdfast_outbox WHERE `+listed+` AND `+unchanged, lists...).Scan(&left); err != nil || left == 0 {
		return err
	}
	return fmt.Errorf("%s %w on %d rows: remove the trigger or rule that prevents it", statement, errNoEffect, left)
}

var errNoEffect = errors.New("had no effect")

const supersede = `UPDATE holdfast_outbox_rejected AS r SET superseded = true
	FROM (SELECT job_id, created_at, seq FROM holdfast_outbox WHERE ` + listed + ` AND kind IS NOT NULL) AS accepted
	WHERE r.job_id = accepted.job_id AND (r.created_at, r.seq) < (accepted.created_at, accepted.seq) AND r.kind IS NOT NULL AND NOT r.superseded`

func (t transaction) setAside(r rejection, unicode bool) error {
	message := strings.Map(func(c rune) rune {
		if c == 0 || c >= utf8.RuneSelf && !unicode { // the database would reject it
			return '?'
		}
		return c
	}, journal.Truncate(r.reason.Message))
	_, err := t.exec(`INSERT INTO holdfast_outbox_rejected (seq, job_id, kind, signal, payload, options, created_at, nonce, error_code, error_message)
		SELECT seq, job_id, kind, signal, payload, options, created_at, nonce, CAST($1 AS text), CAST($2 AS text) FROM holdfast_outbox WHERE seq = $3 AND nonce = $4
		ON CONFLICT DO NOTHING`, r.reason.Code.String(), message, r.seq, r.nonce)
	return err
}

// maxCounted keeps a long backlog from slowing down its own delivery.
const maxCounted = 100_000

func (d *database) measure(ctx context.Context, fencingToken uint64) (b registry.OutboxBacklog, err error) {
	var current bool
	var lagMs int64
	err = d.read(ctx, func(t transaction) error {
		return t.queryRow(`SELECT EXISTS (SELECT 1 FROM holdfast_outbox_state WHERE id = 1 AND fencing_token = $1),
			(SELECT count(*) FROM (SELECT 1 FROM holdfast_outbox ORDER BY seq LIMIT $2) AS waiting),
			(SELECT count(*) FROM (SELECT 1 FROM holdfast_outbox_rejected WHERE NOT superseded ORDER BY seq LIMIT $2) AS rejected),
			coalesce((SELECT {age created_at} FROM holdfast_outbox ORDER BY seq LIMIT 1), 0)`, int64(fencingToken), maxCounted).Scan(&current, &b.Rows, &b.Rejected, &lagMs)
	})
	if err == nil && !current {
		err = errSuperseded
	}
	b.LagMs = uint64(max(0, lagMs))
	return b, err
}
