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
	for {
		if err := d.report(ctx, d.backlog.count); err != nil {
			return err
		}
		if err := d.retryDelayed(ctx); err != nil {
			return err
		}
		idle := func() time.Duration { return d.backlog.idleFor(time.Now(), renewInterval-time.Since(d.measured)) }
		if d.backlog.count >= maxDelayed {
			if !retry.Sleep(ctx, idle()) {
				return ctx.Err()
			}
			continue
		}
		rows, err := d.database.rows(ctx, newRows)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			wakeup.wait(ctx, idle())
			continue
		}
		if err := d.deliverNew(ctx, rows); err != nil {
			return err
		}
		wakeup.noteRows(ctx)
	}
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
		if err := d.report(ctx, d.backlog.count); err != nil {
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
	var sent []*pick
	var request []registry.OutboxRow
	indexes := make(map[*entry]uint64)
	for _, p := range picks {
		if slices.ContainsFunc(p.earlier, func(e *entry) bool { _, ok := indexes[e]; return !ok }) {
			continue
		}
		if p.row != nil && p.invalid == nil && p.row.oversized() && !d.attachInput(ctx, p) {
			p.quota = quotaUploads
			continue
		}
		if p.row == nil || p.invalid != nil {
			// While it has earlier entries, it keeps those behind it in their place.
			p.finished = len(p.earlier) == 0
			if p.finished && p.invalid != nil {
				c.reject(p.rowID, p.invalid)
			}
			continue
		}
		for _, e := range p.earlier {
			p.parsed.After = append(p.parsed.After, indexes[e])
		}
		indexes[p.entry] = uint64(len(request))
		sent, request = append(sent, p), append(request, p.parsed)
	}
	if len(request) > 0 {
		receipts, err := d.deliver(ctx, request)
		if err != nil {
			return err
		}
		for i, receipt := range receipts {
			sent[i].take(receipt, c)
		}
	}
	outcomes := make([]outcome, len(picks))
	for i, p := range picks {
		outcomes[i] = p.outcome
	}
	d.backlog.endRound(outcomes, time.Now())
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

// quotaIn returns the queue for a row that the cluster has delayed. It has one of its own unless those after
// it would have to wait too, which is not so if it is larger than a whole share.
func (p *pick) quotaIn(refusal registry.Fields) string {
	quota := sharePrefix + refusal.Detail
	if refusal.Field == quotaState {
		quota = quotaState
	}
	neverFits := refusal.Field == "bytes" && refusal.Limit != nil && uint64(p.size+shareOverhead) > *refusal.Limit
	if neverFits || !slices.Contains(p.quotas, quota) {
		return "row/" + p.String()
	}
	return quota
}

// shareOverhead is more than what a job counts against a share besides its own text.
const shareOverhead = 4 << 10
