package outbox

import (
	"database/sql"
	"log/slog"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Defaults for a [Config].
const (
	DefaultName = "default"
	// DefaultStepGrace exceeds the 48 hours that the shipped backups cover.
	DefaultStepGrace = 72 * time.Hour
)

// Config configures [Run].
type Config struct {
	// Cluster must also implement [registry.Values] for inputs over [registry.MaxJSONBytes].
	Cluster registry.Outboxes
	DB      *sql.DB
	// SearchPath, unless it is empty, is set in each transaction on PostgreSQL.
	SearchPath string
	// Description is shown to operators, so it must not contain a password.
	Description string
	Name        string
	// Adopt binds the database and the outbox to each other, even if either belongs to something else.
	Adopt bool
	// StepGrace is how long the row of a SQL step stays after its job has stopped needing it.
	StepGrace time.Duration
	Logger    *slog.Logger
}
