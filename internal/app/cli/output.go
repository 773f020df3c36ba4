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

	"github.com/holdfast-registry/holdfast/registry"
)

// The forms of --output.
const (
	outputText = "text"
	outputJSON = "json"
)

// emit writes an answer: the value as JSON, or the text that the function
// writes.
func (a *app) emit(value any, text func(t *table)) error {
	if a.output == outputJSON {
		line, err := registry.MarshalJSONText(value)
		if err != nil {
			return fmt.Errorf("encode the answer: %w", err)
		}
		_, err = a.stdout.Write(append(line, '\n'))
		return err
	}
	t := &table{w: tabwriter.NewWriter(a.stdout, 0, 8, 2, ' ', 0)}
	text(t)
	return t.flush()
}

// emitLine writes one of many answers. Its JSON is on one line.
func (a *app) emitLine(value any, text func(t *table)) error {
	if a.output == outputJSON {
		_, err := io.WriteString(a.stdout, jsonText(value)+"\n")
		return err
	}
	return a.emit(value, text)
}

// table writes aligned columns. The first error is kept.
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

// fact writes a name and a value, unless the value is empty.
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

// oneLine replaces control characters, because text of others must not move the
// cursor, break the columns or reverse the rest of the line.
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

// dash returns "-" for a missing text.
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

// report writes an error to stderr: as JSON, or as a line with the message and
// one with the next step.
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
	// Names of commands begin with that of the program.
	fmt.Fprintln(a.stderr, "holdfast: "+strings.TrimPrefix(oneLine(err.Error()), "holdfast "))
	if !known {
		return
	}
	if next := a.nextStep(refusal); next != "" {
		fmt.Fprintln(a.stderr, "  "+oneLine(next))
	}
}

// nextStep says what to do about an error. It is empty if the message already
// does.
func (a *app) nextStep(e *registry.Error) string {
	call := func(command string) string { return a.program + " " + command }
	noun := cmp.Or(a.subject, processSubject).name
	process, session := e.Fields.ProcessID, e.Fields.SessionID
	if process == "" {
		process = "ID"
	}
	if session == "" {
		session = "SESSION"
	}
	switch e.Code {
	case registry.CodeNotFound:
		if e.Fields.Field == "bulk" {
			return "what there is: " + call("bulk list")
		}
		if e.Fields.Field == "key" {
			return "what there is: " + call("schedule list")
		}
		return "what there is: " + call(noun+" list --status any")
	case registry.CodeAlreadyExists:
		return "what is stored: " + call(noun+" get "+process)
	case registry.CodeTerminal:
		return "how it ended: " + call(noun+" get "+process)
	case registry.CodeUndeclaredEvent, registry.CodePayloadRejected:
		return "the declared event types are in: " + call(noun+" get "+process+" --output json")
	case registry.CodeMissingReplayKey:
		return "give the event a key that a repeat would use again: --replay-key KEY"
	case registry.CodeReplayConflict:
		return "what is stored under the key: " + call("event list "+process)
	case registry.CodeFenced:
		return "nothing was changed; who holds the lease now: " + call("lease get "+process)
	case registry.CodeLeaseExpired:
		return "take it again if it is free: " + call("lease claim "+process+" --owner OWNER --ttl 30s")
	case registry.CodeNoLeader:
		next := "nothing was done. Asked: " + strings.Join(a.addrs, ", ") + "."
		if slices.ContainsFunc(a.addrs, func(addr string) bool { return strings.Contains(e.Message, ": "+addr+" ") }) {
			return next // the client has found out what is wrong with the address
		}
		next += " Is a majority of the nodes running? Name others with --addrs or HOLDFAST_ADDRS."
		if a.tls.CA == "" {
			next += " If they have certificates, add --tls-ca."
		}
		return next
	case registry.CodeUnauthenticated:
		return "say who calls: --tls-ca with --tls-cert and --tls-key, or with --token-file"
	case registry.CodeOverloaded:
		return "nothing was done; try again"
	case registry.CodeNotGranted:
		return "nothing was moved; what the session holds: " + call("grant list --session "+session)
	case registry.CodeOutcomeUnknown:
		return "it may or may not have happened: look before you repeat it"
	case registry.CodeInvalidArgument:
		return ""
	default:
		return e.Code.Info().Remedy
	}
}
