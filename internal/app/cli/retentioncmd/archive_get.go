package retentioncmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/archive"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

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
	status, err := g.registeredArchive(cmd)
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
	for _, row := range job.Steps {
		add(row, "recorded_at", cell(row, "type"), cell(row, "name"), cmp.Or(errorCell(row), cell(row, "value"), cell(row, "child_id"), cell(row, "due_at")))
	}
	for _, row := range job.Events {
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
