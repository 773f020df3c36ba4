// Package ui is how commands talk to the user: results as tables or JSON, notices, prompts, logs and
// errors.
package ui

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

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
)

// Emit prints a result: value with --output json, otherwise the table that text writes.
func (term *Terminal) Emit(value any, text func(t *Table)) error {
	if term.Format == FormatJSON {
		line, err := registry.MarshalJSONText(value)
		if err != nil {
			return fmt.Errorf("encode result: %w", err)
		}
		_, err = term.Stdout.Write(append(line, '\n'))
		return err
	}
	t := &Table{w: tabwriter.NewWriter(term.Stdout, 0, 8, 2, ' ', 0)}
	text(t)
	return t.flush()
}

// EmitLine is like [app.emit] for one item of a stream: its JSON takes exactly one line.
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

// ExportsAnnotation marks a command that also takes these values of --output.
const (
	ExportsAnnotation = "holdfast_exports"
	FormatJSONLines   = "jsonl"
	FormatCSV         = "csv"
)
