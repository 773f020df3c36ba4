// Package ui is how commands talk to the user: results as tables or JSON, notices, prompts, logs and
// errors.
package ui

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/registry"
)

// Terminal is the standard streams of one invocation, and the formats in which it writes to them.
type Terminal struct {
	// Program is the name by which the binary was invoked. Suggested commands start with it.
	Program        string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Interactive reports whether a user can answer a prompt on Stdin.
	Interactive func() bool
	// Hint returns advice on how to resolve an error, or "".
	Hint func(error) string

	// Format is text or JSON. If --output asks for an export, Export has that format, and Format
	// applies only to errors and notices.
	Format, Export      string
	LogLevel, LogFormat string
}

// Values of --output.
const (
	FormatText = "text"
	FormatJSON = "json"
	// Only a command with [ExportsAnnotation] takes these two.
	FormatJSONLines = "jsonl"
	FormatCSV       = "csv"

	ExportsAnnotation = "holdfast_exports"
)

// Emit prints a result: value with --output json, otherwise the table that text writes. If value is
// a nil slice, its JSON is [].
func (term *Terminal) Emit(value any, text func(t *Table)) error {
	if term.Format == FormatJSON {
		line, err := registry.MarshalJSONText(value)
		if err != nil {
			return fmt.Errorf("encode result: %w", err)
		}
		_, err = term.Stdout.Write(append(line, '\n'))
		return err
	}
	out := bufio.NewWriter(term.Stdout)
	t := &Table{out: out, w: tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)}
	text(t)
	return t.flush()
}

// EmitResult is like [Terminal.Emit] for the result of a call. If the call has failed, it prints
// nothing and returns err.
func (term *Terminal) EmitResult(value any, err error, text func(t *Table)) error {
	if err != nil {
		return err
	}
	return term.Emit(value, text)
}

// Message returns the text of a result that is one line.
func Message(line string) func(*Table) {
	return func(t *Table) { t.Row(line) }
}

// EmitLine is like [Terminal.Emit] for one item of a stream: its JSON takes exactly one line.
func (term *Terminal) EmitLine(value any, text func(t *Table)) error {
	if term.Format == FormatJSON {
		_, err := io.WriteString(term.Stdout, JSON(value)+"\n")
		return err
	}
	return term.Emit(value, text)
}

// Report writes an error to stderr, either as JSON or as a message followed by a hint.
func (term *Terminal) Report(err error) {
	if term.Format == FormatJSON {
		if line, failure := json.Marshal(registry.ErrorToJSON(err)); failure == nil {
			err = errors.New(string(line))
		}
		fmt.Fprintln(term.Stderr, err)
		return
	}
	// Usage errors start with the command path, which already includes the binary's name.
	fmt.Fprintln(term.Stderr, "holdfast: "+strings.TrimPrefix(OneLine(err.Error()), "holdfast "))
	if hint := term.Hint(err); hint != "" {
		fmt.Fprintln(term.Stderr, "  "+OneLine(hint))
	}
}

// Table writes aligned columns and remembers the first write error.
type Table struct {
	w *tabwriter.Writer
	// out joins the cells that w writes one by one. A worker in the same terminal could log between them.
	out *bufio.Writer
	err error
}

func (t *Table) Row(cells ...string) {
	for i, cell := range cells {
		cells[i] = OneLine(cell)
	}
	t.Line(strings.Join(cells, "\t"))
}

// Header writes the column titles of a list, or the line empty if the list has no rows.
func (t *Table) Header(rows int, empty string, titles ...string) {
	if rows == 0 {
		t.Line(empty)
	} else {
		t.Row(titles...)
	}
}

// Fact writes a name-value row, unless the value is empty.
func (t *Table) Fact(name, value string) {
	if value != "" {
		t.Row(name, value)
	}
}

// Line writes a line without columns.
func (t *Table) Line(text string) {
	_, err := io.WriteString(t.w, text+"\n")
	t.err = cmp.Or(t.err, err, t.out.Flush())
}

func (t *Table) flush() error { return cmp.Or(t.err, t.w.Flush(), t.out.Flush()) }

// Log returns the log that --log-level and --log-format describe.
func (term *Terminal) Log(byDefault slog.Level) *node.Log {
	level, given := node.LogLevels[term.LogLevel]
	if !given {
		level = byDefault
	}
	return node.NewLog(term.Stderr, level, term.LogFormat == FormatJSON)
}

// WarnOfSetting logs a setting that looks mistyped, but that a node with data depends on.
func (term *Terminal) WarnOfSetting(cmd *cobra.Command, problem *registry.Error) {
	const text = "setting looks mistyped; using it as written"
	if cmd.Name() == "serve" {
		term.Log(slog.LevelWarn).Logger().Warn(text, "problem", problem.Message)
	} else {
		term.Warn("%s: %s", text, problem.Message)
	}
}

// WarnOfPadding warns of kinds and keys with white space at either end, which look like names that
// they do not match. They are accepted, so that existing names stay reachable.
func (term *Terminal) WarnOfPadding(where string, names ...string) {
	for _, name := range names {
		if name != strings.TrimSpace(name) {
			term.Warn("%s: %q begins or ends with white space, which is not trimmed", where, Shorten(name, MaxNameBytes))
		}
	}
}
