package worksql

import (
	"cmp"
	"context"
	"database/sql"
	"log/slog"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// RelayOptions configures [Relay]. The zero value has the defaults of `holdfast outbox run`.
type RelayOptions struct {
	// Name is that of the outbox, "default" if it is empty. Each database needs its own.
	Name string
	// Description tells operators which database this is. It must not contain a password.
	Description string
	// StepGrace is how long the row of a SQL step stays after its outcome is in the journal. It must exceed
	// the age of the cluster's oldest backup. The default is 72 hours.
	StepGrace time.Duration
	// Adopt is the flag --adopt: it binds the database to this cluster and name even if either belongs to
	// something else, as after a restore. Leave it off in normal operation.
	Adopt bool
	// Logger defaults to [slog.Default].
	Logger *slog.Logger
}

// Relay delivers the rows of [Submit] and [Signal] to a cluster, and deletes the rows of SQL steps that are no
// longer needed. It creates the tables if they are missing. Every copy of an application may call it: one works,
// and the others stand by. With pgx's driver it keeps a connection for LISTEN, and otherwise it polls.
//
// In a cluster with TLS, it needs a token that names the outbox. It waits out an outage of the cluster or the
// database, returns an error if it needs an operator, and returns nil when ctx is done.
func Relay(ctx context.Context, db *sql.DB, cluster registry.Outboxes, options RelayOptions) error {
	if err := cmp.Or(rules.ValidatePresent("db", db), rules.ValidatePresent("cluster", cluster)); err != nil {
		return err
	}
	if options.StepGrace < 0 {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "StepGrace"}, "StepGrace is negative")
	}
	if os.Getenv(rules.CheckVariable) != "" { // a worker under check must leave the database alone
		<-ctx.Done()
		return nil
	}
	return outbox.Run(ctx, outbox.Config{
		Cluster: cluster, DB: db, Name: options.Name, Description: cmp.Or(options.Description, "a database of an application"),
		StepGrace: options.StepGrace, Adopt: options.Adopt, Logger: cmp.Or(options.Logger, slog.Default()),
	})
}
