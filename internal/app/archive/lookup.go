package archive

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Row is a row by column name, with its original text. NULL is left out, and JSON is a [registry.JSON].
type Row map[string]any

// Job is one finish of a job.
type Job struct {
	Job      Row   `json:"job"`
	Steps    []Row `json:"steps"`
	Failures []Row `json:"failures"`
	Events   []Row `json:"events"`
	// Others has the key, the state and the column lost of the latest other finishes of the same ID.
	Others []Row `json:"others"`
}

// maxOthers limits [Job.Others].
const maxOthers = 20

// Get returns the finish of a job with a revision. With 0, it returns the latest, and prefers one that is
// not lost. The result is nil if there is none.
func (d *Database) Get(ctx context.Context, id string, revision uint64) (job *Job, err error) {
	err = d.transact(ctx, forLookup, func(tx *sql.Tx) (err error) {
		job, err = d.get(ctx, tx, id, revision)
		return err
	})
	return job, err
}

func (d *Database) get(ctx context.Context, tx *sql.Tx, id string, revision uint64) (*Job, error) {
	if version, err := d.installedVersion(ctx, tx); err != nil {
		return nil, err
	} else if version == 0 {
		return nil, errEmpty
	}
	var finishes []Row
	result, err := tx.QueryContext(ctx, `SELECT generation, revision, finished_at, state, lost FROM jobs WHERE job_id = $1
		ORDER BY revision = $2 DESC, lost, generation DESC, revision DESC LIMIT $3`, id, integer(revision), 1+maxOthers)
	err = each(result, err, func(scan func(...any) error) error {
		var generation, revision int64
		var at scannedTime
		var state string
		var lost bool
		err := scan(&generation, &revision, &at, &state, &lost)
		finishes = append(finishes, Row{"job_id": id, "generation": generation, "revision": revision, "finished_at": time.Time(at), "state": state, "lost": lost})
		return err
	})
	if err != nil || len(finishes) == 0 || revision != 0 && finishes[0]["revision"] != integer(revision) {
		return nil, err
	}
	found := make(map[*table][]Row)
	for _, t := range tables {
		if found[t], err = d.rowsOf(ctx, tx, t, finishes[0]); err != nil {
			return nil, err
		}
	}
	if len(found[jobs]) == 0 { // it has just expired
		return nil, nil
	}
	found[jobs][0]["lost"] = finishes[0]["lost"]
	return &Job{found[jobs][0], found[steps], found[failures], found[events], finishes[1:]}, nil
}

func (d *Database) rowsOf(ctx context.Context, tx *sql.Tx, t *table, key Row) ([]Row, error) {
	found, values, targets := []Row{}, make([]any, len(t.columns)), make([]any, len(t.columns))
	for i := range values {
		targets[i] = &values[i]
	}
	query := fmt.Sprintf(`SELECT %s FROM %s WHERE job_id = $1 AND generation = $2 AND revision = $3 AND finished_at = $4`, t.columnNames(), t.name)
	if t != jobs {
		query += " ORDER BY sequence"
	}
	result, err := tx.QueryContext(ctx, query, key["job_id"], key["generation"], key["revision"], d.time(key["finished_at"].(time.Time)))
	err = each(result, err, func(scan func(...any) error) error {
		if err := scan(targets...); err != nil {
			return err
		}
		row, err := decodeRow(t, values)
		found = append(found, row)
		return err
	})
	return found, err
}

func decodeRow(t *table, values []any) (Row, error) {
	last := len(values) - 1
	var originals map[string]string
	if text, ok := values[last].(string); ok {
		if err := json.Unmarshal([]byte(text), &originals); err != nil {
			return nil, fmt.Errorf("%s.original: %w", t.name, err)
		}
	}
	row := make(Row)
	for i, value := range values[:last] {
		c := t.columns[i]
		if text, changed := originals[c.name]; changed {
			value = text
		}
		switch {
		case value == nil:
		case c.isJSON():
			row[c.name] = registry.JSON(fmt.Appendf(nil, "%s", value))
		case c.typ == "timestamptz":
			var at scannedTime
			if err := at.Scan(value); err != nil {
				return nil, fmt.Errorf("%s.%s: %w", t.name, c.name, err)
			}
			row[c.name] = time.Time(at)
		default:
			row[c.name] = value
		}
	}
	return row, nil
}
