package outbox

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxDelayed bounds the relay's memory.
const maxDelayed = 1_000_000

// deliverer works in rounds for the duration of one lease. Rounds of new rows alternate with rounds of
// delayed ones, so that neither starves the other.
type deliverer struct {
	*relay
	backlog    *backlog
	background *sync.WaitGroup
	// lastUpload is the only one that may be in flight.
	lastUpload *upload
}

func (d *deliverer) run(ctx context.Context) error {
	if err := d.loadDelayed(ctx); err != nil {
		return err
	}
	wakeup := &wakeup{database: &d.database, logger: d.Logger}
	defer wakeup.close()
	// The database measures as many rows as it is asked for, however few fit.
	limit := minLimit
	for {
		if err := d.report(ctx, d.backlog.count, d.lastUpload.problem()); err != nil {
			return err
		}
		if err := d.retryDelayed(ctx); err != nil {
			return err
		}
		idle := func() time.Duration { return d.backlog.idleFor(time.Now(), d.reportInterval-time.Since(d.measured)) }
		if d.backlog.count >= maxDelayed {
			if !retry.Sleep(ctx, idle()) {
				return ctx.Err()
			}
			continue
		}
		rows, err := d.database.rows(ctx, newRows, limit)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			wakeup.wait(ctx, idle())
			continue
		}
		batch := firstBatch(rows)
		if len(batch) < len(rows) || len(rows) == limit {
			limit = min(max(2*len(batch), minLimit), registry.MaxOutboxRows)
		}
		if err := d.deliverNew(ctx, batch); err != nil {
			return err
		}
		wakeup.noteRows(ctx)
	}
}

const minLimit = 16

func firstBatch(rows []*row) []*row {
	bytes := 0
	for i, r := range rows {
		if !fitsBatch(i, bytes, r.size()) {
			return rows[:i]
		}
		bytes += r.size()
	}
	return rows
}

func newEntry(r *row, parsed registry.OutboxRow) *entry {
	return &entry{rowID: r.rowID, size: r.size(), keys: orderKeys(parsed), quotas: quotasOf(parsed)}
}

func (d *deliverer) loadDelayed(ctx context.Context) error {
	for after := int64(math.MinInt64); ; {
		rows, err := d.database.rows(ctx, delayedRows, after)
		if err != nil || len(rows) == 0 {
			return err
		}
		for _, r := range rows {
			e := &entry{rowID: r.rowID, size: r.size()} // an invalid row is rejected when it is tried
			if parsed, err := r.parse(); err == nil {
				e = newEntry(r, parsed)
			}
			d.backlog.restore(e)
			after = r.seq
		}
		if err := d.report(ctx, d.backlog.count, ""); err != nil {
			return err
		}
	}
}

// pick is an entry of the current round.
type pick struct {
	outcome
	// row is nil if it has been deleted.
	row    *row
	parsed registry.OutboxRow
	// invalid is why the relay itself rejects it.
	invalid error
}

func (d *deliverer) deliverNew(ctx context.Context, rows []*row) error {
	var c changes
	var picks []*pick
	for _, r := range rows {
		parsed, err := r.parse()
		if err != nil {
			c.reject(r.rowID, err)
			continue
		}
		e := newEntry(r, parsed)
		d.backlog.add(e)
		if d.backlog.pick(e) {
			picks = append(picks, &pick{outcome: outcome{entry: e}, row: r, parsed: parsed})
		} else {
			c.delayed = append(c.delayed, r.rowID)
		}
	}
	if err := d.deliverPicks(ctx, picks, &c); err != nil {
		return err
	}
	for _, p := range picks {
		if !p.finished {
			c.delayed = append(c.delayed, p.rowID)
		}
	}
	return d.record(ctx, c)
}

func (d *deliverer) retryDelayed(ctx context.Context) error {
	entries := d.backlog.pickDelayed(time.Now())
	if len(entries) == 0 {
		return nil
	}
	ids, picks, byID := make([]rowID, len(entries)), make([]*pick, len(entries)), make(map[rowID]*pick)
	for i, e := range entries {
		ids[i], picks[i] = e.rowID, &pick{outcome: outcome{entry: e}}
		byID[e.rowID] = picks[i]
	}
	rows, err := d.database.rows(ctx, listedRows, idLists(ids)...)
	if err != nil {
		return err
	}
	for _, r := range rows {
		if p := byID[r.rowID]; p != nil {
			p.row = r
			p.parsed, p.invalid = r.parse()
		}
	}
	var c changes
	if err := d.deliverPicks(ctx, picks, &c); err != nil {
		return err
	}
	return d.record(ctx, c)
}

// deliverPicks gives each pick its outcome, adds those that are final to c, and ends the round.
func (d *deliverer) deliverPicks(ctx context.Context, picks []*pick, c *changes) error {
	if sent := d.choose(ctx, picks, c); len(sent) > 0 {
		if err := d.send(ctx, sent, c); err != nil {
			return err
		}
	}
	outcomes := make([]outcome, len(picks))
	for i, p := range picks {
		outcomes[i] = p.outcome
	}
	d.backlog.endRound(outcomes, time.Now())
	return nil
}

// choose returns the picks to send, and finishes those that are deleted or invalid.
func (d *deliverer) choose(ctx context.Context, picks []*pick, c *changes) (sent []*pick) {
	indexes, finished := make(map[*entry]uint64), make(map[*entry]bool)
	for _, p := range picks {
		blocked := false
		for _, e := range p.earlier {
			if index, ok := indexes[e]; ok {
				p.parsed.After = append(p.parsed.After, index)
			} else {
				blocked = blocked || !finished[e]
			}
		}
		switch {
		case blocked:
		case p.row != nil && p.invalid == nil && p.row.oversized() && !d.prepareInput(ctx, p):
		case p.row != nil && p.invalid == nil:
			p.quota = d.backlog.turnFor(p.entry)
			p.parsed.Queued = p.quota != ""
			indexes[p.entry] = uint64(len(sent))
			sent = append(sent, p)
		case len(p.parsed.After) == 0: // otherwise it keeps those that follow it in their place
			p.finished, finished[p.entry] = true, true
			if p.invalid != nil {
				c.reject(p.rowID, p.invalid)
			}
		}
	}
	return sent
}

func (d *deliverer) send(ctx context.Context, picks []*pick, c *changes) error {
	rows := make([]registry.OutboxRow, len(picks))
	for i, p := range picks {
		rows[i] = p.parsed
	}
	receipts, err := d.deliver(ctx, rows)
	if len(rows) == 1 && rules.RejectedByProxy(err) && registry.IsDefinite(err) {
		receipts, err = []registry.OutboxReceipt{{RowID: rows[0].ID, Error: registry.AsError(err)}}, nil
	}
	if err != nil {
		return err
	}
	for i, receipt := range receipts {
		picks[i].take(receipt, c)
	}
	return nil
}

func (p *pick) take(receipt registry.OutboxReceipt, c *changes) {
	switch {
	case !receipt.Delayed:
		p.finished = true
		c.addFinal(receipt)
	case receipt.Error == nil:
	case rules.UploadExpired(receipt.Error):
		p.upload, p.quota = nil, quotaUploads
	default:
		p.quota = p.quotaIn(receipt.Error.Fields)
	}
}

// quotaIn returns the queue for a row that the cluster has delayed. A row has its own if it takes no turns,
// or may be larger than a whole share, because it would then block all others.
func (p *pick) quotaIn(refusal registry.Fields) string {
	quota := sharePrefix + refusal.Detail
	if refusal.Field == quotaState {
		quota = quotaState
	}
	mayNeverFit := refusal.Field == "bytes" && refusal.Limit != nil && uint64(p.size+shareOverhead) > *refusal.Limit
	if mayNeverFit || !slices.Contains(p.quotas, quota) {
		return "row/" + p.String()
	}
	return quota
}

// shareOverhead is more than what a job counts against a share besides its own text.
const shareOverhead = 4 << 10
