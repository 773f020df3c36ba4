package soak

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// effectsSchema has no constraint that would keep a SQL step from committing twice.
const effectsSchema = `CREATE TABLE effects (job_id text, value text, worker text DEFAULT current_setting('application_name'))`

// takeRowsQuery returns and deletes the rows that jobs have left since its last call.
const takeRowsQuery = `
WITH finishes AS (DELETE FROM jobs RETURNING *), commits AS (DELETE FROM effects RETURNING *),
	old_steps AS (DELETE FROM steps), old_events AS (DELETE FROM events), old_failures AS (DELETE FROM failures)
SELECT coalesce(parent_id, job_id), CASE WHEN parent_id IS NULL THEN 'finish' ELSE 'child' END,
	concat_ws(' ', state, result #>> '{}', error_message, CASE WHEN lost THEN '(lost)' END),
	'', 1000 * extract(epoch FROM finished_at - created_at)::float8 FROM finishes
UNION ALL SELECT job_id, 'SQL step', value, worker, 0 FROM commits
UNION ALL SELECT job_id, 'rejected outbox row', error_message, '', 0 FROM holdfast_outbox_rejected`

// The types of the rows that every workflow must leave once.
const finishRow, childRow, stepRow = "finish", "child", "SQL step"

// row is a result of takeRowsQuery.
type row struct {
	job, rowType, value, worker string
	latencyMs                   float64
}

// ledger checks that jobs leave exactly the expected rows. It forgets a row once it has seen it, so
// its size depends only on the unfinished jobs. It is safe for concurrent use.
type ledger struct {
	mu sync.Mutex
	// expected has the values of the missing rows, by job and type.
	expected map[string]map[string]string
	activity activity
}

// activity is what has happened since the last sample.
type activity struct {
	submitMs, workflowMs []float64
	// steps counts the SQL steps by worker.
	steps map[string]int
}

func newLedger() *ledger {
	return &ledger{expected: make(map[string]map[string]string), activity: activity{steps: make(map[string]int)}}
}

func (l *ledger) expect(job string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	result := strings.ToUpper(job + " " + strings.Join(signals, " "))
	l.expected[job] = map[string]string{finishRow: "completed " + result, childRow: "completed " + result, stepRow: result}
}

// observe checks one row against G14, G15, G20, G22 and G23.
func (l *ledger) observe(r row) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	want, ok := l.expected[r.job][r.rowType]
	if !ok {
		return violation("%s has a repeated or unexpected %s: %q", r.job, r.rowType, r.value)
	}
	if r.value != want {
		return violation("the %s of %s is %q, want %q", r.rowType, r.job, r.value, want)
	}
	delete(l.expected[r.job], r.rowType)
	if len(l.expected[r.job]) == 0 {
		delete(l.expected, r.job)
	}
	switch r.rowType {
	case finishRow:
		l.activity.workflowMs = append(l.activity.workflowMs, r.latencyMs)
	case stepRow:
		l.activity.steps[r.worker]++
	}
	return nil
}

func (l *ledger) unfinished() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.expected)
}

// missing returns an error while any row is missing.
func (l *ledger) missing() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for job, rows := range l.expected {
		return fmt.Errorf("%d unfinished, such as %s, which lacks the rows %q", len(l.expected), job, slices.Sorted(maps.Keys(rows)))
	}
	return nil
}

func (l *ledger) recordSubmit(latency time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.activity.submitMs = append(l.activity.submitMs, 1000*latency.Seconds())
}

func (l *ledger) takeActivity() activity {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.activity
	l.activity = activity{steps: make(map[string]int)}
	return taken
}

// audit checks the new rows. Any error ends the run, because the query may have deleted unseen rows.
func (s *soak) audit(ctx context.Context) {
	if err := s.takeRows(ctx); err != nil {
		s.abort(err)
	}
}

func (s *soak) takeRows(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	rows, err := s.database.QueryContext(ctx, takeRowsQuery)
	if err != nil {
		return fmt.Errorf("read the archive: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var r row
		if err := rows.Scan(&r.job, &r.rowType, &r.value, &r.worker, &r.latencyMs); err != nil {
			return err
		}
		if err := s.ledger.observe(r); err != nil {
			return err
		}
	}
	return rows.Err()
}
