package console

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// JournalPrefix is where the page reads events. It belongs to the page, and is no public API.
const JournalPrefix = Prefix + "journal/"

// JournalHandler serves RecentEvents and EventsAfter as the JSON API does, and adds `lines`: for
// each event its [journal.Line], or null if it is no entry. So the page has no rules of its own
// for the journal.
//
// The caller's request goes to api with nothing changed but its path, so authentication, roles,
// cross-origin protection and limits are those of the API.
func JournalHandler(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := strings.TrimPrefix(r.URL.Path, JournalPrefix)
		if method != "RecentEvents" && method != "EventsAfter" {
			http.NotFound(w, r)
			return
		}
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = httpapi.Prefix+method, ""
		response := &heldResponse{ResponseWriter: w, status: http.StatusOK}
		api.ServeHTTP(response, r)
		body := response.body.Bytes()
		if response.status == http.StatusOK {
			var err error
			if body, err = withLines(body); err != nil {
				http.Error(w, "cannot describe the events: "+err.Error(), http.StatusInternalServerError)
				return
			}
		}
		w.WriteHeader(response.status)
		_, _ = w.Write(body) // it fails only if the caller is gone
	})
}

// withLines adds the field `lines` to a page of events.
func withLines(body []byte) ([]byte, error) {
	var page map[string]json.RawMessage
	if err := json.Unmarshal(body, &page); err != nil {
		return nil, err
	}
	var events []registry.ProcessEvent
	err := json.Unmarshal(page["events"], &events)
	if err != nil {
		return nil, err
	}
	lines := make([]*journal.Line, len(events))
	for i := range events {
		if entry := journal.Parse(&events[i]); entry != nil {
			lines[i] = new(entry.Describe())
		}
	}
	if page["lines"], err = journal.Marshal(lines); err != nil {
		return nil, err
	}
	return journal.Marshal(page)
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
