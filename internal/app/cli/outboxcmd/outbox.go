// Package outboxcmd implements the command outbox, which runs and inspects the relays of
// transactional outboxes.
package outboxcmd

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// urlEnv keeps a URL with a password out of the arguments, which other users can read.
const urlEnv = "HOLDFAST_OUTBOX_URL"

// minStepGrace is the shortest --step-grace. It rejects a mistyped unit, which would let a restore
// of the cluster repeat SQL steps.
const minStepGrace = time.Minute

type group struct {
	term *ui.Terminal
	conn *remote.Connector
	env  *cmdline.Environment
}

func Outbox(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	return cmdline.Noun("outbox", "Deliver jobs that were submitted in SQL transactions",
		`With a transactional outbox, an application submits a job by inserting a row in its own
PostgreSQL or SQLite transaction. A relay delivers each committed row to the cluster exactly once.`,
		"  holdfast outbox run --from sqlite:app.db\n  holdfast outbox status\n  holdfast outbox schema postgres",
		g.run(), g.status(), g.schema(), g.drop())
}

func (g *group) run() *cobra.Command {
	var config outbox.Config
	cmd := &cobra.Command{
		Use:   "run --from URL",
		Short: "Relay the rows of a database's outbox, until stopped",
		Long: `Delivers each committed row of the table holdfast_outbox to the cluster exactly once, and deletes
it. A row that the cluster rejects moves to holdfast_outbox_rejected. The relay also deletes the
results of SQL steps that no job needs any more. It creates the tables if they are missing.

Several copies may run with the same database: one works, and the others stand by. Each database
needs a --name of its own. The token needs the role submitter or app, and must name the outbox:
  holdfast token create --name relay --role submitter --outbox default

The URL is postgres://USER@HOST:PORT/DATABASE or sqlite:FILE. To keep a password out of the
arguments, put the URL in ` + urlEnv + `, or use PGPASSWORD or ~/.pgpass.

It waits out an outage of the cluster or the database. It exits with 1 if the database belongs to
another cluster or outbox, or the outbox to another database. That keeps a copy of a production
database from submitting its jobs again. If the change is intended, run it once with --adopt.`,
		Example: "  holdfast outbox run --from sqlite:app.db\n  holdfast outbox run --from postgres://relay@db.example.com/shop --name shop",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().String("from", "", "the `URL` of the application's database (default $"+urlEnv+")")
	cmd.Flags().StringVar(&config.Name, "name", outbox.DefaultName, "the `name` of the outbox in the cluster")
	cmd.Flags().BoolVar(&config.Adopt, "adopt", false, "bind the database and the outbox to each other, even if either belongs to something else")
	cmd.Flags().DurationVar(&config.StepGrace, "step-grace", outbox.DefaultStepGrace, "keep the result of a SQL step this long after its job last needed it; at least 1m, and longer than you keep backups of the cluster")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := rules.ValidateOutboxName("--name", config.Name); err != nil {
			return cmdline.BadFlag("--name", err)
		}
		if config.StepGrace < minStepGrace {
			return cmdline.Usagef("--step-grace", "--step-grace must be at least 1m, and should exceed the age of the oldest backup that you might restore")
		}
		url, source := g.env.FlagOrVariable(cmd.Flags(), "from", urlEnv)
		if source == "" {
			return cmdline.Usagef("--from", "a database is required: --from postgres://USER@HOST/DATABASE, or --from sqlite:app.db")
		}
		db, location, err := open(url)
		if errors.Is(err, fs.ErrNotExist) {
			return err // no usage error, so that a service is restarted until the application has run
		}
		if err != nil {
			return cmdline.Usagef(source, "%s: %v", source, err)
		}
		defer func() { _ = db.Close() }()
		config.DB = db
		config.SearchPath = location.SearchPath
		config.Description = location.Name
		config.Logger = g.term.Log(slog.LevelInfo).Logger()
		return g.conn.WithAnyCluster(cmd.Context(), config.Logger, func(s remote.Server) error {
			config.Cluster = s
			err := outbox.Run(cmd.Context(), config)
			// The operator has agreed to this cluster, and not to one that replaces it.
			config.Adopt = false
			return err
		})
	}
	return cmd
}

func (g *group) schema() *cobra.Command {
	return &cobra.Command{
		Use:   "schema postgres|sqlite",
		Short: "Print the DDL of the outbox's tables",
		Long: `Prints the SQL that creates the tables for the outbox and for SQL steps, to add to your own
migrations. It is safe to apply twice. It needs neither a cluster nor a database.`,
		Example:   "  holdfast outbox schema postgres\n  holdfast outbox schema sqlite",
		Args:      cmdline.One("kind of database"),
		ValidArgs: []string{string(outbox.Postgres), string(outbox.SQLite)},
		RunE: func(_ *cobra.Command, args []string) error {
			dialect := outbox.Dialect(args[0])
			if dialect == "postgresql" {
				dialect = outbox.Postgres
			}
			if dialect != outbox.Postgres && dialect != outbox.SQLite {
				// The argument is not repeated, because it may be a URL with a password.
				return cmdline.Usagef("kind of database", "the kind of database must be postgres or sqlite")
			}
			if g.term.Format == ui.FormatJSON {
				return g.term.Emit(map[string]string{"sql": dialect.Schema()}, nil)
			}
			_, err := io.WriteString(g.term.Stdout, dialect.Schema())
			return err
		},
	}
}
