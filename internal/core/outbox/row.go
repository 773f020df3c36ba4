package outbox

import (
	"cmp"
	"database/sql"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// rowID identifies a row for as long as its receipt may exist.
type rowID struct{ seq, nonce int64 }

func (id rowID) String() string { return fmt.Sprintf("%d/%d", id.seq, id.nonce) }

// parseRowID returns the zero value, which matches no row, for the receipt of another kind of relay.
func parseRowID(text string) (id rowID) {
	if _, err := fmt.Sscanf(text, "%d/%d", &id.seq, &id.nonce); err != nil {
		return rowID{}
	}
	return id
}

// row is a row of holdfast_outbox.
type row struct {
	rowID
	jobID, options string
	kind, signal   sql.NullString
	// payload is not valid if it was not read, as when it is oversized.
	payload      sql.NullString
	payloadBytes int
}

func (r *row) oversized() bool { return r.payloadBytes > registry.MaxJSONBytes }

// size bounds what the row adds to a request. The query for new rows computes the same.
func (r *row) size() int {
	return rowOverhead + len(r.jobID) + len(r.kind.String) + len(r.signal.String) + len(r.options) + min(r.payloadBytes, registry.MaxJSONBytes)
}

// rowOverhead covers the fields that every registration has.
const rowOverhead = 256

// parse validates a row. In place of a payload that was not read, the result has null.
func (r *row) parse() (parsed registry.OutboxRow, err error) {
	parsed.ID = r.String()
	value := registry.JSON("null")
	if r.payload.Valid {
		if value, err = compact(r.payload.String, registry.MaxJSONBytes); err != nil {
			return parsed, err
		}
	}
	options, err := jobs.ParseOptions(registry.JSON(r.options))
	switch {
	case err != nil:
		return parsed, err
	case r.signal.Valid && r.oversized():
		return parsed, registry.Errorf(registry.CodeTooLarge, registry.Fields{}, "the value has %d bytes, and the limit for a signal is %d", r.payloadBytes, registry.MaxJSONBytes)
	case r.signal.Valid && string(options.JSON()) != "{}":
		return parsed, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{}, "a signal has no options")
	case r.signal.Valid:
		parsed.JobID, parsed.Signal, parsed.Value = r.jobID, r.signal.String, value
		_, _, err = jobs.SignalRequest(parsed.JobID, parsed.Signal, parsed.Value)
		return parsed, err
	}
	job := journal.NewJob(r.jobID, r.kind.String, value)
	job.Policy = jobs.DefaultPolicy()
	options.Apply(&job)
	parsed.Job = &job
	return parsed, cmp.Or(jobs.CheckKind(r.kind.String), jobs.Complete(&job), jobs.Validate(job))
}

// compact validates a payload, and removes its white space.
func compact(payload string, limit int64) (registry.JSON, error) {
	if err := rules.CheckJSONUpTo("payload", registry.JSON(payload), limit); err != nil {
		return nil, err
	}
	return journal.Marshal(registry.JSON(payload))
}

// orderKeys returns the names of the sequences in which a row keeps its place.
func orderKeys(r registry.OutboxRow) []string {
	if r.Job == nil {
		return []string{"job/" + r.JobID}
	}
	keys := []string{"job/" + r.Job.ID}
	if r.Job.Serial != nil {
		keys = append(keys, "serial/"+r.Job.Serial.Key)
	}
	if r.Job.Unique != nil {
		keys = append(keys, fmt.Sprintf("unique/%q/%s", r.Job.Identity.Kind, r.Job.Unique.Key))
	}
	if r.Job.Debounce != nil {
		keys = append(keys, fmt.Sprintf("debounce/%q/%s", r.Job.Identity.Kind, r.Job.Debounce.Key))
	}
	return keys
}

// The quotas that are no share. Uploads go one at a time, so they are treated as one.
const (
	quotaState   = "state"
	quotaUploads = "uploads"
	sharePrefix  = "share/"
)

// quotasOf returns the quotas for which a row takes its turn. A signal or a job with a cause takes none,
// because the cluster favors started work, which must not wait behind what it would make room for.
func quotasOf(r registry.OutboxRow) []string {
	if r.Job == nil || r.Job.Provenance.CausedBy != nil {
		return nil
	}
	quotas := []string{quotaState, sharePrefix + registry.KindKeyPrefix + r.Job.Identity.Kind}
	for _, key := range r.Job.LimitKeys {
		quotas = append(quotas, sharePrefix+key)
	}
	return quotas
}
