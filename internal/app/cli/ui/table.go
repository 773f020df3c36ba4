package ui

import (
	"errors"
	"io"
	"strings"
	"text/tabwriter"
)

// Table writes aligned columns and remembers the first write error.
type Table struct {
	w   *tabwriter.Writer
	err error
}

func (t *Table) Row(cells ...string) {
	for i, cell := range cells {
		cells[i] = OneLine(cell)
	}
	t.Line(strings.Join(cells, "\t"))
}

// Fact writes a name-value row, unless the value is empty.
func (t *Table) Fact(name, value string) {
	if value != "" {
		t.Row(name, value)
	}
}

// Line writes a line without columns.
func (t *Table) Line(text string) {
	if _, err := io.WriteString(t.w, text+"\n"); err != nil && t.err == nil {
		t.err = err
	}
}

func (t *Table) flush() error { return errors.Join(t.err, t.w.Flush()) }
