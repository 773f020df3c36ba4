package retentioncmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/archive"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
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
	url, source := g.env.FlagOrVariable(cmd.Flags(), flag, archiveEnv)
	if source == "" {
		return nil, nil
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
jobs that have already left the backlog, or belongs to another cluster. A restored cluster is
another cluster: if it replaces the original, run the command once with --adopt.`,
		Example: "  holdfast archive run --to sqlite:history.db\n  holdfast archive run --to postgres://holdfast@db.example.com/history --keep 2160h",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().String("to", "", "the `URL` of the database (default $"+archiveEnv+")")
	cmd.Flags().DurationVar(&config.Keep, "keep", 0, "delete rows this long after their job finished, for example 2160h; at least 1h, or 0 for never")
	cmd.Flags().DurationVar(&config.Linger, "linger", 10*time.Second, "how long the cluster keeps a job after it was stored, for clients that await it and for the database's replication")
	cmd.Flags().StringVar(&config.AcceptGap, "accept-gap", "", "resume despite the gap whose error gave this `token`")
	cmd.Flags().BoolVar(&config.Adopt, "adopt", false, "bind the database to this restored cluster, and mark the rows that the cluster lacks as lost")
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
		config.Logger = g.term.Log(slog.LevelInfo).Logger()
		return g.conn.WithAnyCluster(cmd.Context(), config.Logger, func(s remote.Server) error {
			config.Cluster = s
			err := archive.Run(cmd.Context(), config)
			// The flag is for the cluster that the operator meant, and not for one that replaces it later.
			config.Adopt = false
			return err
		})
	}
	return cmd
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
			return ui.CannotConfirm("drop the archive")
		}
		status, err := remote.Get(g.conn, cmd, remote.Server.GetArchive)
		if err != nil {
			return err
		}
		if status.ID != "" && !yes {
			question := ui.OneLine(fmt.Sprintf("Drop the archive %s with its backlog of %s? Type yes to confirm: ", status.Description, describeBacklog(&status)))
			if err := g.term.Confirm(cmd.Context(), question, errors.New("not confirmed: the archive is still registered")); err != nil {
				return err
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

func (g *group) archiveGet() *cobra.Command {
	var revision uint64
	cmd := &cobra.Command{
		Use:   "get ID",
		Short: "Show an archived job",
		Long: `Shows a job from the archive's database, with its steps, failures and events. If the ID has
finished several times, it shows the latest finish and lists the others. Long values are
truncated, except with --output json, whose fields are the columns of the tables.

Without --from or ` + archiveEnv + `, it asks the cluster which database is registered. That
URL has no password: use PGPASSWORD or ~/.pgpass.`,
		Example: "  holdfast archive get order-17\n  holdfast archive get order-17 --from sqlite:history.db --output json",
		Args:    cmdline.One("job ID"),
	}
	cmd.Flags().String("from", "", "the `URL` of the database")
	cmd.Flags().Uint64Var(&revision, "revision", 0, "show the finish with this revision")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := rules.ValidateID("id", args[0]); err != nil {
			return cmdline.BadFlag("ID", err)
		}
		db, err := g.archiveToRead(cmd)
		if err != nil {
			return err
		}
		defer func() { _ = db.Close() }()
		ctx, cancel := context.WithTimeout(cmd.Context(), g.conn.Timeout)
		defer cancel()
		job, err := db.Get(ctx, args[0], revision)
		if err != nil {
			return fmt.Errorf("read %v: %w", db, err)
		}
		if job == nil {
			which := ""
			if revision != 0 {
				which = fmt.Sprintf(" with revision %d", revision)
			}
			return registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: args[0], Field: FieldArchive}, "%v has no finish of job `%s`%s", db, args[0], which)
		}
		return g.term.Emit(job, func(t *ui.Table) { archivedJobRows(t, job) })
	}
	return cmd
}

// FieldArchive is the field of errors about the archive.
const FieldArchive = "archive"

func (g *group) archiveToRead(cmd *cobra.Command) (*archive.Database, error) {
	if db, err := g.openArchive(cmd, "from", false); db != nil || err != nil {
		return db, err
	}
	status, err := remote.Get(g.conn, cmd, remote.Server.GetArchive)
	if err != nil {
		return nil, err
	}
	if status.ID == "" {
		return nil, errors.New("no archive is registered: name a database with --from")
	}
	db, err := archive.Open(status.Description, false)
	if err != nil {
		return nil, fmt.Errorf("cannot open the registered archive from here, so name its database with --from: %w", err)
	}
	return db, nil
}

// cell formats a column, or returns "" if it is NULL.
func cell(row archive.Row, column string) string {
	switch value := row[column].(type) {
	case nil:
		return ""
	case time.Time:
		return ui.Time(uint64(value.UnixMilli()))
	case registry.JSON:
		return ui.ValueText(value)
	default:
		return ui.Shorten(fmt.Sprint(value), registry.MaxIDBytes)
	}
}

func errorCell(row archive.Row) string {
	return ui.ErrorText(cell(row, "error_code"), cell(row, "error_message"))
}

// spendingRows prints the usage and the budget, which are in the column details if the job has any.
func spendingRows(t *ui.Table, job archive.Row) {
	var details struct {
		Usage  *registry.Usage
		Budget *registry.Budget
	}
	if text, ok := job["details"].(registry.JSON); ok && json.Unmarshal(text, &details) == nil {
		jobtext.UsageRows(t, details.Usage)
		t.Fact("initial budget", jobtext.BudgetText(details.Budget))
	}
}

func archivedJobRows(t *ui.Table, job *archive.Job) {
	for _, fact := range [][2]string{
		{"id", "job_id"}, {"kind", "kind"}, {"state", "state"}, {"generation", "generation"}, {"revision", "revision"}, {"parent", "parent_id"},
		{"created", "created_at"}, {"started", "started_at"}, {"finished", "finished_at"}, {"attempts", "attempts"}, {"labels", "labels"}, {"input", "input"}, {"result", "result"},
	} {
		if value := cell(job.Job, fact[1]); value != "{}" || fact[0] != "labels" {
			t.Fact(fact[0], value)
		}
	}
	t.Fact("error", ui.CodeAndMessage(cell(job.Job, "error_code"), cell(job.Job, "error_message")))
	spendingRows(t, job.Job)
	if job.Job["lost"] == true {
		t.Row("lost", "the cluster was restored to a time before this finish")
	}

	type line struct {
		at    time.Time
		cells []string
	}
	var lines []line
	add := func(row archive.Row, timeColumn, what, name, detail string) {
		at, _ := row[timeColumn].(time.Time)
		lines = append(lines, line{at, []string{cell(row, timeColumn), ui.Shorten(what, ui.MaxNameBytes), cmp.Or(ui.Shorten(name, ui.MaxNameBytes), "-"), cmp.Or(detail, "-")}})
	}
	stepLines := make(map[any]int)
	for _, row := range job.Steps {
		stepLines[row["sequence"]] = len(lines)
		add(row, "recorded_at", cell(row, "type"), cell(row, "name"), cmp.Or(errorCell(row), cell(row, "value"), cell(row, "child_id"), cell(row, "due_at")))
	}
	for _, row := range job.Events {
		if at, ofStep := stepLines[row["sequence"]]; ofStep && row["type"] == archive.EventDetails {
			detail := &lines[at].cells[3]
			*detail = strings.TrimPrefix(*detail+"; "+cell(row, "payload"), "-; ")
			continue
		}
		add(row, "recorded_at", "event", cell(row, "type"), cell(row, "payload"))
	}
	for _, row := range job.Failures {
		add(row, "failed_at", "failed attempt", cell(row, "worker"), errorCell(row))
	}
	slices.SortStableFunc(lines, func(a, b line) int { return a.at.Compare(b.at) })
	for i, l := range lines {
		if i == 0 {
			t.Line("")
			t.Row("TIME", "WHAT", "NAME", "DETAIL")
		}
		t.Row(l.cells...)
	}

	for i, other := range job.Others {
		if i == 0 {
			t.Line("")
			t.Line("Other finishes of this ID, to show with --revision:")
			t.Row("REVISION", "FINISHED", "STATE")
		}
		state := cell(other, "state")
		if other["lost"] == true {
			state += " (lost)"
		}
		t.Row(cell(other, "revision"), cell(other, "finished_at"), state)
	}
}
