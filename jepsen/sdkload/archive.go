package sdkload

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	archiverCount = 2
	// archiveTimeout bounds emptying the backlog. It allows for the lease of a killed archiver.
	archiveTimeout = 45 * time.Second
)

// startArchivers starts the archivers, and kills the database repeatedly during the load.
func (l *Load) startArchivers(load context.Context) {
	for number := range archiverCount {
		archiver := program{
			name:    fmt.Sprint("archiver", number+1),
			command: []string{l.Binary, "archive", "run", "--to", l.database.url(), "--linger", "1s"},
			env:     []string{l.addrsEnv()},
		}
		l.archivers.run(func(ctx context.Context) error {
			return l.supervise(ctx, load, archiver, func(p *process) syscall.Signal {
				retry.Sleep(load, l.between(4*time.Second, 10*time.Second))
				return l.drawEnd(load, p)
			})
		})
	}
	l.archivers.run(func(ctx context.Context) error {
		for {
			retry.Sleep(load, l.between(6*time.Second, 14*time.Second))
			if load.Err() != nil {
				return nil
			}
			l.Recorder.Note("PostgreSQL is killed")
			if err := l.database.crash(ctx); err != nil {
				return err
			}
		}
	})
}

// readStored reads all jobs, lets the archivers empty the backlog, and reads the archive.
func (l *Load) readStored(ctx context.Context) (stored history.Stored, err error) {
	for _, in := range l.languages {
		stored.LockLanguages = append(stored.LockLanguages, in.name)
	}
	if stored.Jobs, err = l.readJobs(registry.WithLargeValues(ctx)); err != nil {
		return stored, fmt.Errorf("read the jobs: %w", err)
	}
	if stored.Permits, err = l.countPermits(ctx); err != nil {
		return stored, fmt.Errorf("read the limits: %w", err)
	}
	if stored.Backlog, err = l.awaitArchive(ctx); err != nil {
		return stored, fmt.Errorf("read the archive's backlog: %w", err)
	}
	if err := l.archivers.stop(); err != nil {
		return stored, err
	}
	if stored.Archived, err = l.database.read(ctx); err != nil {
		return stored, fmt.Errorf("read the archive: %w", err)
	}
	return stored, nil
}

// readJobs reads all jobs with their events.
func (o Options) readJobs(ctx context.Context) (jobs []history.Job, err error) {
	records, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return o.Admin.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}, page)
	})
	if err != nil {
		return nil, err
	}
	for _, record := range records {
		if strings.HasPrefix(record.ID, history.SDKLockPrefix) {
			continue // a temporary lock can be deleted before its events are read
		}
		job, err := o.withEvents(ctx, &record)
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, job)
	}
	return jobs, nil
}

func (o Options) withEvents(ctx context.Context, record *registry.ProcessRecord) (history.Job, error) {
	events, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return o.Admin.EventsAfter(ctx, record.ID, 0, page)
	})
	return history.Job{ID: record.ID, Record: record, Events: events}, err
}

// awaitArchive returns the length of the backlog, once it is empty or the time is up.
func (l *Load) awaitArchive(ctx context.Context) (backlog uint64, err error) {
	for deadline := time.Now().Add(archiveTimeout); ; retry.Sleep(ctx, 100*time.Millisecond) {
		archive, err := l.Admin.GetArchive(ctx)
		backlog = archive.Last - archive.Cursor.Position
		if err == nil && archive.ID != "" && backlog == 0 || time.Now().After(deadline) {
			return backlog, err
		}
	}
}

// archiveQuery returns each job with its events. A row without a job has no state. The details of
// a step are a second row with its sequence, and no event of the job. Those of a handler's failure are its only row.
const archiveQuery = `
SELECT job_id, generation, coalesce(state, ''), coalesce(result::text, ''), coalesce(entries, '[]')::text
FROM jobs FULL JOIN (
	SELECT job_id, generation, revision, json_agg(json_build_object('sequence', sequence, 'value', value::text) ORDER BY sequence) AS entries
	FROM (
		SELECT job_id, generation, revision, sequence, value FROM steps
		UNION ALL SELECT job_id, generation, revision, sequence, payload FROM events
		WHERE type <> 'work.details' OR (job_id, generation, revision, sequence) NOT IN (SELECT job_id, generation, revision, sequence FROM steps)
	) AS entry GROUP BY job_id, generation, revision
) AS journal USING (job_id, generation, revision)
WHERE lost IS NOT TRUE ORDER BY job_id`

func (d *database) read(ctx context.Context) (jobs []history.ArchivedJob, err error) {
	rows, err := d.pool.QueryContext(ctx, archiveQuery)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var job history.ArchivedJob
		var events []byte
		if err := rows.Scan(&job.ID, &job.Generation, &job.State, &job.Result, &events); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(events, &job.Events); err != nil {
			return nil, err
		}
		jobs = append(jobs, job)
	}
	return jobs, rows.Err()
}
