package console

import (
	"bytes"
	"encoding/json"
	"net/http"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// JournalPrefix is where the page reads events. It belongs to the page, and is no public API.
const JournalPrefix = Prefix + "journal/"

// JournalHandler serves EventsAfter with each event in the form that the page shows, so the page has
// no rules of its own for the journal. Long values and texts are cut unless the URL has the parameter `whole`.
//
// The caller's request goes to api with nothing changed but its URL, so authentication, roles,
// cross-origin protection and limits are those of the API.
func JournalHandler(api http.Handler) http.Handler {
	const method = "EventsAfter"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != JournalPrefix+method {
			http.NotFound(w, r)
			return
		}
		whole := r.URL.Query().Has("whole")
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath, r.URL.RawQuery = httpapi.Prefix+method, "", ""
		response := &heldResponse{ResponseWriter: w, status: http.StatusOK}
		api.ServeHTTP(response, r)
		body := response.body.Bytes()
		if response.status == http.StatusOK {
			var err error
			if body, err = describePage(body, whole); err != nil {
				http.Error(w, "cannot describe the events: "+err.Error(), http.StatusInternalServerError)
				return
			}
		}
		w.Header().Del("Content-Length") // the API has set that of its own body
		w.WriteHeader(response.status)
		_, _ = w.Write(body) // it fails only if the caller is gone
	})
}

// shownEvent is an event as the page gets it. Event in ui/history.js is its counterpart.
type shownEvent struct {
	Sequence uint64 `json:"sequence"`
	AtMs     uint64 `json:"at_ms"`
	Type     string `json:"event_type"`
	// Terminal marks the event that finished the process. The record has its output.
	Terminal bool        `json:"terminal,omitempty"`
	Wake     *string     `json:"wake,omitempty"`
	Value    *shownValue `json:"value,omitempty"`
	// Line and Row are nil for an event that is not part of the journal. The traceback of a handler has no Row.
	Line *journal.Line `json:"line,omitempty"`
	Row  *rowChange    `json:"row,omitempty"`
	// Partial means that Line has only the start of a text, or lacks a question's payload.
	Partial bool `json:"partial,omitempty"`
	// Path is set for a failure, which is one of the Causes of those that it has led to.
	Path   journal.Path   `json:"path,omitempty"`
	Causes []journal.Path `json:"causes,omitempty"`
	// Source is that of the step's text in streams, if it is not the path of its row.
	Source string `json:"source,omitempty"`
	// Detached marks the spawn of a child that the job need not wait for.
	Detached bool `json:"detached,omitempty"`
}

// shownValue is the value of a journal entry, or the payload of another event.
type shownValue struct {
	// Text is the JSON, or only its start if Cut is set. It is empty for a large value.
	Text string `json:"text"`
	Size uint64 `json:"size"`
	Cut  bool   `json:"cut,omitempty"`
	// Large means that the value is in the value store.
	Large bool `json:"large,omitempty"`
}

// A value over maxValueBytes is cut to previewBytes, so that a browser can hold a whole journal.
const maxValueBytes, previewBytes = 1024, 256

// describePage converts a response of EventsAfter. It leaves out hidden entries, so it also says through
// which sequence it has read.
func describePage(body []byte, whole bool) ([]byte, error) {
	var page struct {
		Events []registry.ProcessEvent `json:"events"`
		Next   string                  `json:"next_page_token"`
	}
	if err := json.Unmarshal(body, &page); err != nil {
		return nil, err
	}
	events := make([]shownEvent, 0, len(page.Events))
	var through uint64
	for i := range page.Events {
		event := &page.Events[i]
		through = event.Sequence
		if entry := journal.Parse(event); !entry.Hidden() {
			events = append(events, describeEvent(event, entry, whole))
		}
	}
	return journal.Marshal(map[string]any{"events": events, "through": through, "more": page.Next != ""})
}

// describeEvent takes the event's journal entry, which is nil if it has none.
func describeEvent(event *registry.ProcessEvent, entry *journal.Entry, whole bool) shownEvent {
	shown := shownEvent{Sequence: event.Sequence, AtMs: event.OccurredAtMs, Type: event.EventType, Terminal: event.Semantics.Terminal != nil}
	if wake := event.Semantics.Wake; wake != nil {
		shown.Wake = &wake.Input
	}
	value := event.Payload
	if entry != nil {
		line := entry.Describe()
		value, line.Value = line.Value, nil
		shown.Line, shown.Row = &line, changeOf(entry, &line)
		shown.Detached = entry.Detached
		shown.Partial = !whole && shorten(&line)
		if entry.Failure() {
			shown.Path, shown.Causes = entry.Path, entry.Causes
		}
		if entry.Kind == journal.KindCounted && line.Kind == journal.KindResult && entry.N > 1 {
			shown.Source = journal.CountedSource(entry.Name, entry.N)
		}
	}
	switch {
	case shown.Terminal:
	case event.Large != nil:
		shown.Value = &shownValue{Size: event.Large.Size, Large: true}
	case len(value) == 0:
	case len(value) > maxValueBytes && !whole:
		shown.Value = &shownValue{Text: rules.CutText(string(value[:maxValueBytes]), previewBytes), Size: uint64(len(value)), Cut: true}
	default:
		shown.Value = &shownValue{Text: string(value), Size: uint64(len(value))}
	}
	return shown
}

// shorten cuts what only the panel of a selected row shows in full, and reports whether anything is missing.
func shorten(line *journal.Line) (partial bool) {
	cut := func(text string) string {
		if len(text) <= previewBytes {
			return text
		}
		partial = true
		return rules.CutText(text, previewBytes)
	}
	line.Arguments, line.Traceback = cut(line.Arguments), cut(line.Traceback)
	if line.Error != nil {
		line.Error = &journal.Error{Code: line.Error.Code, Message: cut(line.Error.Message)}
	}
	if prompt := line.Prompt; prompt != nil {
		line.Prompt = &journal.Prompt{Title: cut(prompt.Title)}
		partial = partial || prompt.Payload != nil
	}
	return partial
}

// heldResponse holds back the status and body of a response. Headers and deadlines pass through.
type heldResponse struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

func (h *heldResponse) WriteHeader(status int)      { h.status = status }
func (h *heldResponse) Write(p []byte) (int, error) { return h.body.Write(p) }
func (h *heldResponse) Unwrap() http.ResponseWriter { return h.ResponseWriter }
