package node_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// send makes a request like curl does, with further headers in pairs.
func send(t *testing.T, verb, url, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), verb, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	if host := request.Header.Get("Host"); host != "" {
		request.Host = host
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response, string(text)
}

// TestHTTPAPI asks a follower, which hands its calls on.
func TestHTTPAPI(t *testing.T) {
	t.Parallel()
	c := nodetest.StartWithFixedLeader(t, 3, withHTTP)
	url := "http://" + c.Nodes[(c.AwaitLeader()+1)%3].HTTPAddr() + httpapi.Prefix
	register := func(id string) {
		t.Helper()
		response, text := send(t, "POST", url+"RegisterProcess", `{"registration":{"id":"`+id+`","input":{"type":"external"},"disposition":"rerunnable",
			"event_types":[{"name":"step"}]}}`)
		var record registry.ProcessRecord
		if err := json.Unmarshal([]byte(text), &record); err != nil || record.ID != id || response.StatusCode != http.StatusOK {
			t.Fatalf("a registration was answered with %s: %s", response.Status, text)
		}
	}
	step := func(id string, payload string) {
		t.Helper()
		if response, text := send(t, "POST", url+"AppendEvent", `{"process_id":"`+id+`","request":{"event_type":"step","payload":`+payload+`}}`); response.StatusCode != http.StatusOK {
			t.Fatalf("an event was answered with %s: %s", response.Status, text)
		}
	}

	t.Run("an answer tells who leads and how fresh it is", func(t *testing.T) {
		register("job-1")
		response, _ := send(t, "POST", url+"GetProcess", `{"process_id":"job-1"}`)
		var info struct {
			LeaderID string `json:"leader_id"`
			Revision uint64 `json:"revision"`
		}
		if err := json.Unmarshal([]byte(response.Header.Get(httpapi.AnswerHeader)), &info); err != nil || info.Revision == 0 || info.LeaderID != c.Peers[c.AwaitLeader()].ID {
			t.Errorf("%v, %+v", err, info)
		}
	})

	t.Run("what cannot be done is refused with a code", func(t *testing.T) {
		for _, test := range []struct {
			verb, method, body string
			headers            []string
			status             int
			code, field        string
		}{
			{"POST", "GetProcess", `{"process_id":"nobody"}`, nil, 404, "NotFound", ""},
			{"POST", "GetProcess", `{"process":"job-1"}`, nil, 400, "InvalidArgument", "process"},
			{"POST", "GetProcess", `[]`, nil, 400, "InvalidArgument", ""},
			{"POST", "GetProcess", `{"process_id":"job-1","read_level":"dirty"}`, nil, 400, "InvalidArgument", "read_level"},
			{"POST", "ClaimProcessLease", `{"process_id":"job-1","ttl_ms":"1s"}`, nil, 400, "InvalidArgument", "ttl_ms"},
			{"POST", "ClaimProcessLease", `{"process_id":"job-1","owner":{"owner_id":"a"}}`, nil, 400, "InvalidArgument", "owner.incarnation_id"},
			{"POST", "RegisterProcess", `{"registration":{"id":"p","input":{"type":"external"},"disposition":"rerunnable","polcy":{"priority":1}}}`, nil, 400, "InvalidArgument", "registration.polcy"},
			{"POST", "AppendEvent", `{"process_id":"job-1","request":{"event_type":"step","payload":1,"replay":{"key":"k","life":1}}}`, nil, 400, "InvalidArgument", "request.replay.life"},
			{"POST", "GetProcess", "{\"process_id\":\"\xff\"}", nil, 400, "InvalidArgument", "process_id"},
			{"POST", "ListProcesses", "{\"filter\":{\"kind\":\"\xff\"}}", nil, 400, "InvalidArgument", "filter.kind"},
			{"GET", "WatchEvents?process_id=%ff", ``, nil, 400, "InvalidArgument", "process_id"},
			{"POST", "Batch", `{"operations":[{"park":{},"ack_wake":{}}]}`, nil, 400, "InvalidArgument", ""},
			{"POST", "GetProcess", `{"process_id":"` + strings.Repeat("x", 5<<20) + `"}`, nil, 400, "TooLarge", "request"},
			{"POST", "NoSuchMethod", `{}`, nil, 404, "Unsupported", ""},
			{"GET", "GetProcess", ``, nil, 405, "InvalidArgument", ""},
			{"POST", "GetProcess", `{"process_id":"job-1"}`, []string{"Content-Type", "text/plain"}, 400, "InvalidArgument", "Content-Type"},
			{"POST", "GetProcess", `{"process_id":"job-1"}`, []string{"Origin", "https://example.com"}, 403, "PermissionDenied", ""},
			{"POST", "GetProcess", `{"process_id":"job-1"}`, []string{"Sec-Fetch-Site", "cross-site"}, 403, "PermissionDenied", ""},
			{"GET", "WatchChanges", ``, []string{"Sec-Fetch-Site", "same-site"}, 403, "PermissionDenied", ""},
			{"POST", "GetProcess", `{"process_id":"job-1"}`, []string{"Host", "example.com:80"}, 403, "PermissionDenied", ""},
			{"POST", "GetProcess", `{"process_id":"job-1"}`, []string{"Holdfast-Cluster", "another"}, 409, "OtherCluster", ""},
			{"GET", "WatchEvents?process_id=nobody", ``, nil, 404, "NotFound", ""},
		} {
			response, text := send(t, test.verb, url+test.method, test.body, test.headers...)
			var refusal registry.ErrorJSON
			if err := json.Unmarshal([]byte(text), &refusal); err != nil || response.StatusCode != test.status || refusal.Code != test.code || test.field != "" && refusal.Field != test.field {
				t.Errorf("%s %s with %.80s %q: %s, %s", test.verb, test.method, test.body, test.headers, response.Status, text)
			}
		}
	})

	t.Run("events stream on from the last one that was seen", func(t *testing.T) {
		register("job-2")
		step("job-2", `{"n": 1}`)
		events := listen(t, url+"WatchEvents?process_id=job-2", "")
		first := events.next()
		var event registry.ProcessEvent
		if err := json.Unmarshal([]byte(first.data), &event); err != nil || string(event.Payload) != `{"n": 1}` {
			t.Fatalf("%v: %+v", err, first)
		}
		step("job-2", `2`)
		if second := events.next(); !strings.Contains(second.data, `"payload":2`) {
			t.Errorf("the next event is %+v", second)
		}
		events.close()
		step("job-2", `3`)
		resumed := listen(t, url+"WatchEvents?process_id=job-2", first.id)
		for _, payload := range []string{"2", "3"} {
			if next := resumed.next(); !strings.Contains(next.data, `"payload":`+payload) {
				t.Errorf("instead of event %s comes %+v", payload, next)
			}
		}
	})

	t.Run("changes stream on from a cursor", func(t *testing.T) {
		changes := listen(t, url+"WatchChanges", "")
		present := changes.next()
		changes.close()
		register("job-3")
		for _, resumed := range []*events{listen(t, url+"WatchChanges", present.id), listen(t, url+"WatchChanges?after="+present.id, "")} {
			page := resumed.next()
			if strings.Contains(page.data, `"changes":[]`) { // where the stream begins
				page = resumed.next()
			}
			if !strings.Contains(page.data, `"process_id":"job-3"`) || page.id == present.id {
				t.Errorf("behind the cursor comes %+v", page)
			}
		}
	})
}

// events are the server-sent events of a stream.
type events struct {
	t     *testing.T
	lines *bufio.Scanner
	close func()
}

type sentEvent struct{ id, name, data string }

func listen(t *testing.T, url, lastID string) *events {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if lastID != "" {
		request.Header.Set("Last-Event-ID", lastID)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	if kind := response.Header.Get("Content-Type"); kind != "text/event-stream" {
		t.Fatalf("%s: %s, %s", url, response.Status, kind)
	}
	stream := &events{t: t, lines: bufio.NewScanner(response.Body), close: func() {
		cancel()
		response.Body.Close()
	}}
	stream.lines.Buffer(nil, 1<<20)
	t.Cleanup(stream.close)
	return stream
}

// next returns the next event with data, as a browser would.
func (e *events) next() sentEvent {
	e.t.Helper()
	var event sentEvent
	for e.lines.Scan() {
		name, value, _ := strings.Cut(e.lines.Text(), ": ")
		switch name {
		case "id":
			event.id = value
		case "event":
			event.name = value
		case "data":
			event.data += value
		case "":
			if event.data != "" {
				return event
			}
		}
	}
	e.t.Fatal(fmt.Errorf("the stream has ended: %w", e.lines.Err()))
	return event
}
