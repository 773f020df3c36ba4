package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Values of --output.
const (
	outputText = "text"
	outputJSON = "json"
)

// emit prints a result: value with --output json, otherwise the table that text writes.
func (a *app) emit(value any, text func(t *table)) error {
	if a.output == outputJSON {
		line, err := registry.MarshalJSONText(value)
		if err != nil {
			return fmt.Errorf("encode result: %w", err)
		}
		_, err = a.stdout.Write(append(line, '\n'))
		return err
	}
	t := &table{w: tabwriter.NewWriter(a.stdout, 0, 8, 2, ' ', 0)}
	text(t)
	return t.flush()
}

// emitLine is like [app.emit] for one item of a stream: its JSON takes exactly one line.
func (a *app) emitLine(value any, text func(t *table)) error {
	if a.output == outputJSON {
		_, err := io.WriteString(a.stdout, jsonText(value)+"\n")
		return err
	}
	return a.emit(value, text)
}

// table writes aligned columns and remembers the first write error.
type table struct {
	w   *tabwriter.Writer
	err error
}

func (t *table) row(cells ...string) {
	for i, cell := range cells {
		cells[i] = oneLine(cell)
	}
	t.line(strings.Join(cells, "\t"))
}

// fact writes a name-value row, unless the value is empty.
func (t *table) fact(name, value string) {
	if value != "" {
		t.row(name, value)
	}
}

// line writes a line without columns.
func (t *table) line(text string) {
	if _, err := io.WriteString(t.w, text+"\n"); err != nil && t.err == nil {
		t.err = err
	}
}

func (t *table) flush() error { return errors.Join(t.err, t.w.Flush()) }

// oneLine replaces control characters, so that untrusted text cannot move the cursor, break the
// columns or reverse the direction of the line.
func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control) {
			return ' '
		}
		return r
	}, text)
}

func compact(value registry.JSON) string {
	var buf bytes.Buffer
	if err := json.Compact(&buf, value); err != nil {
		return string(value)
	}
	return buf.String()
}

func jsonText(value any) string {
	text, err := registry.MarshalJSONText(value)
	if err != nil {
		return "unreadable: " + err.Error()
	}
	return compact(text)
}

func atTime(epochMs uint64) string {
	if epochMs == 0 {
		return ""
	}
	return time.UnixMilli(int64(epochMs)).UTC().Format("2006-01-02 15:04:05.000 UTC")
}

func text(value *string) string {
	if value == nil {
		return ""
	}
	return *value
}

// dash returns "-" for a nil or empty string.
func dash(value *string) string {
	if text(value) == "" {
		return "-"
	}
	return *value
}

func counted(n int, noun string) string {
	switch {
	case n == 1:
		return "1 " + noun
	case strings.HasSuffix(noun, "s"):
		return strconv.Itoa(n) + " " + noun + "es"
	default:
		return strconv.Itoa(n) + " " + noun + "s"
	}
}

func number(n uint64) string { return strconv.FormatUint(n, 10) }

// report writes an error to stderr, either as JSON or as a message followed by a hint.
func (a *app) report(err error, asJSON bool) {
	var refusal *registry.Error
	known := errors.As(err, &refusal)
	if asJSON {
		if line, failure := json.Marshal(registry.ErrorToJSON(err)); failure == nil {
			err = errors.New(string(line))
		}
		fmt.Fprintln(a.stderr, err)
		return
	}
	// Usage errors start with the command path, which already includes the binary's name.
	fmt.Fprintln(a.stderr, "holdfast: "+strings.TrimPrefix(oneLine(err.Error()), "holdfast "))
	if _, partial := errors.AsType[partialError](err); !known || partial {
		return
	}
	if next := a.nextStep(refusal); next != "" {
		fmt.Fprintln(a.stderr, "  "+oneLine(next))
	}
}

// nextStep returns a hint on how to resolve an error, or "" if the message needs none.
func (a *app) nextStep(e *registry.Error) string {
	call := func(command string) string { return a.program + " " + command }
	n := cmp.Or(a.subject, processSubject)
	process, session := rules.ShellOperand(cmp.Or(e.Fields.ProcessID, "ID")), rules.ShellWord(cmp.Or(e.Fields.SessionID, "SESSION"))
	if e.Fields.Field == rules.FieldValueStore { // the message says what to do
		return ""
	}
	switch e.Code {
	case registry.CodeNotFound:
		if e.Fields.Field == "bulk" {
			return "to list bulk operations: " + call("bulk list")
		}
		if e.Fields.Field == fieldArchive {
			return "to see whether the archive is behind: " + call("archive status")
		}
		if e.Fields.Field == "key" {
			return "to list schedules: " + call("schedule list")
		}
		if a.hasArchive {
			return "if it has finished and been deleted, see: " + call("archive get "+process)
		}
		return "to list all " + n.plural + ": " + call(n.name+" list --status any")
	case registry.CodeAlreadyExists:
		if e.Fields.Detail != "" { // the message names the process that is in the way
			return ""
		}
		return "to see the existing record: " + call(n.name+" get "+process)
	case registry.CodeTerminal:
		return "to see its outcome: " + call(n.name+" get "+process)
	case registry.CodeUndeclaredEvent, registry.CodePayloadRejected:
		return "to see the declared event types: " + call(n.name+" get --output json "+process)
	case registry.CodeMissingReplayKey:
		return "add an idempotency key, and reuse it on retries: --replay-key KEY"
	case registry.CodeReplayConflict:
		return "to see the event stored under that key: " + call("event list "+process)
	case registry.CodeFenced:
		return "nothing was changed; to see the current lease holder: " + call("lease get "+process)
	case registry.CodeLeaseExpired:
		return "to claim it again if it is free: " + call("lease claim --owner OWNER --ttl 30s "+process)
	case registry.CodeNoLeader:
		next := "nothing was changed. Tried: " + strings.Join(a.addrs, ", ") + "."
		if slices.ContainsFunc(a.addrs, func(addr string) bool { return strings.Contains(e.Message, ": "+addr+" ") }) {
			return next // the message already says what is wrong with the address
		}
		next += " Is a majority of the nodes running? Set other addresses with --addrs or HOLDFAST_ADDRS."
		if a.tls.CA == "" {
			next += " If the nodes use TLS, add --tls-ca."
		}
		return next
	case registry.CodeUnauthenticated:
		return "provide credentials: --tls-ca with either --tls-cert and --tls-key, or --token-file"
	case registry.CodeOverloaded:
		return "nothing was changed; try again"
	case registry.CodeNotGranted:
		return "nothing was transferred; to list the session's grants: " + call("grant list --session "+session)
	case registry.CodeOutcomeUnknown:
		return "the write may or may not have been applied: check before you retry"
	case registry.CodeInvalidArgument:
		return ""
	case registry.CodeQuotaExceeded:
		if strings.Contains(e.Message, "the archive") { // the usual remedy would free nothing
			return "to see why it is behind: " + call("archive status")
		}
		return e.Code.Info().Remedy
	default:
		return e.Code.Info().Remedy
	}
}
