package retentioncmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/archive"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// archiveEnv keeps a URL with a password out of the arguments, which other users can read.
const archiveEnv = "HOLDFAST_ARCHIVE_URL"

func Archive(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	return cmdline.Noun("archive", "Copy finished jobs to PostgreSQL or SQLite",
		`The archive keeps the history of jobs in a SQL database, where it can be queried, so that the
cluster needs memory only for live work.`,
		"  holdfast archive run --to sqlite:history.db\n  holdfast archive status\n  holdfast archive get order-17",
		g.archiveRun(), g.archiveStatus(), g.archiveGet(), g.archiveDrop())
}

// openArchive opens the database that a flag or the environment names. It returns nil if neither does.
func (g *group) openArchive(cmd *cobra.Command, flag string, write bool) (*archive.Database, error) {
	url, source := cmd.Flag(flag).Value.String(), "--"+flag
	if !cmd.Flags().Changed(flag) {
		if url, _ = g.env.Lookup(archiveEnv); url == "" {
			return nil, nil
		}
		source = archiveEnv
	}
	db, err := archive.Open(url, write)
	if err != nil {
		return nil, cmdline.Usagef(source, "%s: %v", source, err)
	}
	return db, nil
}

func (g *group) archiveRun() *cobra.Command {
	var config archive.Config
	cmd := &cobra.Command{
		Use:   "run --to URL",
		Short: "Copy every finished job to a database, until stopped",
		Long: `Copies every finished job and process, with its steps, failures and events, to the tables
jobs, steps, failures and events, which it creates. Each is stored exactly once, whatever fails.
Several copies may run with the same database: one works, and the others stand by.

The first run registers the archive. From then on the cluster holds each finished job in memory
until it has been archived, even if it is deleted. So keep the command running, or end the
archive with "holdfast archive drop".

Archiving deletes nothing by itself. To delete jobs once they are archived:
  holdfast retention set --completed archived --failed 168h

The URL is postgres://USER@HOST:PORT/DATABASE or sqlite:FILE. To keep a password out of the
arguments, put the URL in ` + archiveEnv + `, or use PGPASSWORD or ~/.pgpass.

It waits out an outage of the cluster or the database. It exits with 1 if the database lacks
jobs that have already left the backlog, or belongs to another cluster.`,
		Example: "  holdfast archive run --to sqlite:history.db\n  holdfast archive run --to postgres://holdfast@db.example.com/history --keep 2160h",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().String("to", "", "the `URL` of the database (default $"+archiveEnv+")")
	cmd.Flags().DurationVar(&config.Keep, "keep", 0, "delete rows this long after their job finished, for example 2160h; at least 1h, or 0 for never")
	cmd.Flags().DurationVar(&config.Linger, "linger", 10*time.Second, "how long the cluster keeps a job after it was stored, for clients that await it and for the database's replication")
	cmd.Flags().StringVar(&config.AcceptGap, "accept-gap", "", "resume despite the gap whose error gave this `token`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		switch {
		case config.Keep != 0 && config.Keep < time.Hour:
			return cmdline.Usagef("--keep", "--keep must be at least 1h, or 0 to keep rows forever")
		case config.Linger < 0 || config.Linger > 2*time.Minute:
			return cmdline.Usagef("--linger", "--linger must be from 0 to 2m: to keep jobs longer, give their retention rule a period")
		}
		if config.Database, err = g.openArchive(cmd, "to", true); err != nil {
			return err
		} else if config.Database == nil {
			return cmdline.Usagef("--to", "a database is required: --to postgres://USER@HOST/DATABASE, or --to sqlite:history.db")
		}
		defer func() { _ = config.Database.Close() }()
		log := g.term.Log(slog.LevelInfo)
		config.Logger = log.Logger()
		return g.runArchiver(cmd.Context(), config)
	}
	return cmd
}

// runArchiver connects again if another cluster appears at the addresses, as after a restore. The
// archiver finds out whether the database belongs to it.
func (g *group) runArchiver(ctx context.Context, config archive.Config) error {
	for {
		err := g.conn.WithClient(func(s remote.Server) error {
			config.Cluster = s
			return archive.Run(ctx, config)
		})
		if registry.CodeOf(err) != registry.CodeOtherCluster || g.conn.ClusterID != "" {
			return err
		}
		config.Logger.Warn("the cluster ID has changed; connecting again", "error", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}

// archiveStalled is how long a holder may be silent before the status doubts it.
const archiveStalled = 30 * time.Second

func (g *group) archiveStatus() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show how far the archive is behind",
		Long: `Shows the archive as the cluster sees it: its database, its archiver, and the backlog of finished
jobs. A job stays in the backlog for the archiver's --linger after it was stored, so a lag of
about ten seconds is normal.`,
		Example: "  holdfast archive status\n  holdfast archive status --output json",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			status, err := s.GetArchive(ctx)
			if err != nil {
				return err
			}
			return g.term.Emit(struct {
				registry.Archive
				Backlog uint64 `json:"backlog"`
			}{status, status.Last - status.Cursor.Position}, func(t *ui.Table) { g.archiveRows(t, &status) })
		}),
	}
}

func (g *group) archiveRows(t *ui.Table, status *registry.Archive) {
	if status.ID == "" {
		t.Line("no archive is registered; to start one: " + g.term.Program + " archive run --to sqlite:history.db")
		return
	}
	idle := (time.Duration(status.IdleMs) * time.Millisecond).Round(time.Second)
	archiver := status.Holder
	if archiver == "" {
		archiver = fmt.Sprintf("none is working; the last report was %v ago", idle)
	} else if idle > archiveStalled {
		archiver += fmt.Sprintf(", silent for %v: it is down, or waiting for the database", idle)
	}
	t.Row("database", status.Description)
	t.Row("archiver", archiver)
	t.Fact("last error", status.Problem)
	t.Row("archived", fmt.Sprintf("%d, up to position %d", status.Cursor.Position-status.First, status.Cursor.Position))
	t.Row("backlog", describeBacklog(status))
	t.Row("lag", (time.Duration(status.LagMs) * time.Millisecond).Round(time.Second).String())
	if status.Holder != "" && status.Last > status.Cursor.Position {
		t.Line("A job stays in the backlog for the archiver's --linger after it was stored.")
	}
}

func describeBacklog(status *registry.Archive) string {
	return fmt.Sprintf("%s, %.1f MiB", ui.Count(int(status.Last-status.Cursor.Position), "finished job"), float64(status.BacklogBytes)/(1<<20))
}

func (g *group) archiveDrop() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "drop",
		Short: "Unregister the archive and discard its backlog",
		Long: `Unregisters the archive, which frees the memory of its backlog and stops its archivers. The
database is not changed, and no job is deleted from the cluster. But jobs in the backlog that
were deleted from the cluster already are lost for good.

A later "holdfast archive run" copies the finished jobs that the cluster still has then. With
the same database, it first asks you to accept the gap.`,
		Example: "  holdfast archive drop\n  holdfast archive drop --yes",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !yes && !g.term.Interactive() {
			return cmdline.Usagef("--yes", "cannot ask for confirmation because stdin is not a terminal: pass --yes to drop the archive")
		}
		status, err := g.registeredArchive(cmd)
		if err != nil {
			return err
		}
		if status.ID != "" && !yes {
			confirmed, err := g.term.Ask(cmd.Context(), ui.OneLine(fmt.Sprintf("Drop the archive %s with its backlog of %s? Type yes to confirm: ", status.Description, describeBacklog(&status))))
			if err != nil {
				return err
			} else if !confirmed {
				return errors.New("not confirmed: the archive is still registered")
			}
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			if status.ID == "" {
				return g.term.Emit(status, func(t *ui.Table) { t.Line("no archive is registered") })
			}
			rules, err := s.ListRetention(ctx)
			if err != nil {
				return err
			}
			if err := s.DropArchive(ctx, status.ID); err != nil {
				return err
			}
			return g.term.Emit(status, func(t *ui.Table) {
				t.Row("dropped", status.Description)
				t.Row("discarded backlog", describeBacklog(&status))
				if slices.ContainsFunc(rules, deletesArchived) {
					t.Line("Retention rules that wait for the archive now delete nothing: see " + g.term.Program + " retention list")
				}
			})
		})(cmd, args)
	}
	return cmd
}

func (g *group) registeredArchive(cmd *cobra.Command) (status registry.Archive, err error) {
	err = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) (err error) {
		status, err = s.GetArchive(ctx)
		return err
	})(cmd, nil)
	return status, err
}
