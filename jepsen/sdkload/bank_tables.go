package sdkload

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

const pollInterval = 100 * time.Millisecond

//go:embed bank.sql
var bankSchema string

func (b *Bank) createTables(ctx context.Context) error {
	if err := worksql.CreateTables(ctx, b.database.pool); err != nil {
		return err
	}
	_, err := b.database.pool.ExecContext(ctx, strings.ReplaceAll(bankSchema, "{accounts}", strconv.Itoa(accounts)))
	return err
}

// totalQuery returns the backlog, and the money in the accounts and in transit.
const totalQuery = `
SELECT count(*), (SELECT sum(balance) FROM accounts) + coalesce(sum((plan->'amount')::integer) FILTER (WHERE step = 'debit'), 0)
FROM transfers WHERE step <> 'credit'`

// sample reads the total and the backlog until ctx is done.
func (b *Bank) sample(ctx context.Context) error {
	for retry.Sleep(ctx, pollInterval) {
		var backlog, total int
		if b.database.pool.QueryRowContext(ctx, totalQuery).Scan(&backlog, &total) != nil {
			b.update(func() { b.backlog = maxBacklog }) // the lanes wait while PostgreSQL is down
			continue
		}
		b.update(func() {
			b.backlog, b.credited = backlog, b.committed-backlog
			b.seen.Samples++
			b.seen.Drift = cmp.Or(b.seen.Drift, total)
		})
	}
	return nil
}

// prune deletes completed jobs until ctx is done, so that their IDs do not hide a second delivery.
// A retention rule would wait for a minute.
func (b *Bank) prune(ctx context.Context) error {
	for retry.Sleep(ctx, 2*pollInterval) {
		b.pruneOnce(ctx)
	}
	return nil
}

func (b *Bank) pruneOnce(ctx context.Context) {
	// After an error, the next call deletes the rest.
	report, _ := b.Admin.PruneProcesses(ctx, math.MaxInt64, registry.ProcessListFilter{Status: registry.StatusCompleted})
	if report.PrunedProcesses > 0 {
		b.update(func() { delete(b.goals, jobPruned) })
	}
}

// forgetJobs lets the delivered jobs complete, and deletes them. Only the receipts then tell that
// their rows were delivered. It does not wait for long, since the cluster may be down.
func (b *Bank) forgetJobs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for retry.Sleep(ctx, pollInterval) {
		counts, err := b.Admin.WorkCounts(ctx)
		if err == nil && (len(counts) == 0 || counts[0].Ready+counts[0].Running == 0) {
			b.pruneOnce(ctx)
			return
		}
	}
}

// awaitIdle waits until the outbox is empty and no job is unfinished, or ctx is done.
func (b *Bank) awaitIdle(ctx context.Context) {
	for retry.Sleep(ctx, pollInterval) {
		if rows, err := b.countOutbox(ctx); err != nil || rows > 0 {
			continue
		}
		jobs, err := b.Admin.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusRunning}, registry.PageRequest{Size: 1})
		if err == nil && len(jobs.Items) == 0 && jobs.NextToken == "" {
			return
		}
	}
}

// countOutbox first waits for the writers, since a killed teller may have a commit in flight.
func (b *Bank) countOutbox(ctx context.Context) (rows int, err error) {
	tx, err := b.database.pool.BeginTx(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, `LOCK holdfast_outbox IN SHARE MODE`); err != nil {
		return 0, err
	}
	err = tx.QueryRowContext(ctx, `SELECT count(*) FROM holdfast_outbox`).Scan(&rows)
	return rows, err
}

// bankQuery returns the tables as the JSON of a [history.Bank].
const bankQuery = `
SELECT json_build_object(
	'transfers', (SELECT json_agg(plan || jsonb_build_object('overtaken', overtaken) ORDER BY position) FROM transfers),
	'entries', (SELECT json_agg(entries ORDER BY id) FROM entries),
	'balances', (SELECT json_agg(balance ORDER BY id) FROM accounts),
	'leftovers', (SELECT json_agg(description) FROM (
		(SELECT 'a row is still in the outbox: ' || o::text AS description FROM holdfast_outbox o LIMIT 5)
		UNION ALL (SELECT 'a row was rejected: ' || r::text FROM holdfast_outbox_rejected r LIMIT 5)
	) AS leftovers)
)::text`

// read adds what the database and the cluster hold.
func (b *Bank) read(ctx context.Context, bank *history.Bank) error {
	var tables []byte
	if err := b.database.pool.QueryRowContext(ctx, bankQuery).Scan(&tables); err != nil {
		return err
	}
	if err := json.Unmarshal(tables, bank); err != nil {
		return err
	}
	jobs, err := b.readJobs(ctx)
	for _, job := range jobs {
		if status := job.Record.Status; status.State != registry.StateCompleted {
			bank.Leftovers = append(bank.Leftovers, fmt.Sprintf("job %s is %s: %+v", job.ID, status.State, job.Record.Runs.PastLeases))
		}
	}
	return err
}
