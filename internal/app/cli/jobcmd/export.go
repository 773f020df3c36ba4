package jobcmd

import (
	"bufio"
	"cmp"
	"encoding/csv"
	"iter"
	"regexp"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// exportRecords holds one record at a time. After an error, it has printed only whole lines.
func (g *group) exportRecords(records iter.Seq2[registry.ProcessRecord, error]) (err error) {
	out := bufio.NewWriter(g.term.Stdout)
	defer func() { err = cmp.Or(err, out.Flush()) }()
	write := func(r *registry.ProcessRecord) error {
		_, err := out.WriteString(ui.JSON(r) + "\n")
		return err
	}
	if g.term.Export == ui.FormatCSV {
		rows := csv.NewWriter(out) // which adopts out as its buffer
		write = func(r *registry.ProcessRecord) error { return rows.Write(csvRow(r)) }
		if err := rows.Write(csvHeader); err != nil {
			return err
		}
	}
	for record, err := range records {
		if err == nil {
			err = write(&record)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var csvHeader = []string{"id", "kind", "state", "registered_at", "ended_at", "attempts", "failures", "error_code", "error_message", "parent", "labels"}

// maxCellBytes is below Excel's limit of 32,767 characters, beyond which it breaks the row.
const maxCellBytes = 16_000

func csvRow(r *registry.ProcessRecord) []string {
	var message string
	if output := r.Status.AwaitOutput; output != nil {
		message = output.Message
	}
	labels := make(map[string]string)
	for _, label := range r.Policy.Labels {
		labels[label.Key] = label.Value
	}
	row := []string{
		r.ID, r.Identity.Kind, r.Status.State.String(), csvTime(r.CreatedAtMs), csvTime(r.EndedAtMs), ui.Number(r.Runs.Attempts), ui.Number(r.Runs.Failures),
		jobtext.FailureCode(r), message, jobtext.CauseID(r), ui.JSON(labels),
	}
	for i, cell := range row {
		row[i] = formulaStart.ReplaceAllString(ui.OneLine(rules.CutText(cell, maxCellBytes)), "$1'$2")
	}
	return row
}

// formulaStart matches what a spreadsheet would evaluate. Where a semicolon is the separator, one inside
// a cell starts a new cell, whatever the quotes.
var formulaStart = regexp.MustCompile(`(^|;)([\pZ"]*[-=+@＝＋－＠])`)

func csvTime(ms uint64) string {
	if ms == 0 {
		return ""
	}
	return time.UnixMilli(int64(ms)).UTC().Format("2006-01-02T15:04:05.000Z")
}
