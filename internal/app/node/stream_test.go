package node_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
	"github.com/holdfast-registry/holdfast/work"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func dialAll(t *testing.T, nodes *nodetest.Cluster) *client.Client {
	c := must(client.Dial(nodes.Addrs(), client.WithRetryTimeout(nodetest.Patience)))
	t.Cleanup(func() { c.Close() })
	return c
}

// streamer is a job whose lease the test holds.
type streamer struct {
	t        *testing.T
	c        *client.Client
	lease    *client.Lease
	sequence uint64
}

func newStreamer(t *testing.T, c *client.Client, id string) *streamer {
	must(work.Submit(t.Context(), c, "agent", nil, work.ID(id)))
	must(c.CreateStreamToken(t.Context(), id, "out", 0))
	return &streamer{t: t, c: c, lease: must(c.Claim(t.Context(), id, client.LocalOwner("test"), time.Minute))}
}

func (s *streamer) write(stream, text string) {
	s.t.Helper()
	s.sequence++
	write := registry.StreamWrite{ProcessID: s.lease.Lease().ProcessID, Fence: *s.lease.Fence(), Sequence: s.sequence, Texts: []registry.StreamText{{Stream: stream, Source: "step", Text: text}}}
	if errs, err := s.c.WriteStreams(s.t.Context(), []registry.StreamWrite{write}); err != nil || errs[0] != nil {
		s.t.Fatal(err, errs)
	}
}

func (s *streamer) finish() {
	s.t.Helper()
	if err := s.lease.CompleteAndRelease(s.t.Context(), registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}); err != nil {
		s.t.Fatal(err)
	}
}

func transcriptOf(t *testing.T, c *client.Client, id string) (transcript work.Transcript) {
	for chunk, err := range work.Follow(t.Context(), c, id, "out", "") {
		transcript.Add(must(chunk, err))
	}
	return transcript
}

// nextEvent returns the fields of the next server-sent event that has data.
func nextEvent(t *testing.T, lines *bufio.Scanner) map[string]string {
	t.Helper()
	for event := map[string]string{}; lines.Scan(); {
		if name, value, _ := strings.Cut(lines.Text(), ": "); name != "" {
			event[name] = value
		} else if event["data"] != "" {
			return event
		}
	}
	t.Fatalf("the events have ended: %v", lines.Err())
	return nil
}

// nextNews is like nextEvent, but skips keepalives.
func nextNews(t *testing.T, lines *bufio.Scanner) map[string]string {
	t.Helper()
	for {
		if event := nextEvent(t, lines); event["event"] != "keepalive" {
			return event
		}
	}
}

func followURL(n *node.Node, query string) string {
	return "http://" + n.HTTPAddr() + httpapi.Prefix + "FollowStream?" + query
}

func TestAStreamResumesAtAnyNodeAsServerSentEvents(t *testing.T) {
	t.Parallel()
	nodes := nodetest.StartWithFixedLeader(t, 3, withHTTP)
	job, cursor := newStreamer(t, dialAll(t, nodes), "job"), ""
	for i, text := range []string{"first\nline", "data: ", "é"} {
		request := must(http.NewRequestWithContext(t.Context(), "GET", followURL(nodes.Nodes[i], "job_id=job&stream=out"), nil))
		request.Header.Set("Last-Event-ID", cursor)
		response := must(http.DefaultClient.Do(request))
		defer response.Body.Close()
		if response.Header.Get("X-Accel-Buffering") != "no" {
			t.Errorf("nginx would buffer the response: %v", response.Header)
		}
		lines := bufio.NewScanner(response.Body)
		if idle := nextEvent(t, lines); idle["event"] != "keepalive" || idle["id"] == "" {
			t.Fatalf("an idle stream begins with %v", idle)
		}
		job.write("out", text)
		event := nextNews(t, lines)
		var chunk registry.StreamChunk
		if err := json.Unmarshal([]byte(event["data"]), &chunk); err != nil || chunk != (registry.StreamChunk{Text: text, Source: "step", Cursor: event["id"]}) {
			t.Fatalf("node %d sent %v", i, event)
		}
		cursor = event["id"]
		if i == 2 {
			job.finish()
			if end := nextNews(t, lines); end["event"] != "end" || end["data"] != `{"state":"completed"}` {
				t.Errorf("the last event is %v", end)
			}
		}
	}
	for query, status := range map[string]int{"job_id=nobody&stream=out": 404, "job_id=job": 400, "job_id=job&stream=out&cursor=7": 400, "job_id=job&stream=out&token=x": 401} {
		if response, text := send(t, "GET", followURL(nodes.Nodes[0], query), "", "Accept", "text/event-stream"); response.StatusCode != status {
			t.Errorf("%s: %s: %s", query, response.Status, text)
		}
	}
}

// Covers G18.
func TestAReaderSurvivesTheLossOfEachNode(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes := nodetest.Start(t, 3, nil)
	c := dialAll(t, nodes)
	job, read := newStreamer(t, c, "job"), make(chan string)
	go func() {
		defer close(read)
		for chunk, err := range work.Follow(t.Context(), c, "job", "out", "") {
			read <- fmt.Sprint(chunk.Text, chunk.Gap, err)
		}
	}()
	for i := range nodes.Nodes {
		nodes.Stop(i)
		job.write("out", fmt.Sprint(i))
		if <-read != fmt.Sprint(fmt.Sprint(i), false, nil) {
			t.Fatalf("the reader has missed text %d", i)
		}
		nodes.StartNode(i, nodes.Dir(i))
	}
	job.finish()
	if more, open := <-read; open {
		t.Errorf("after the end: %s", more)
	}
}

func TestEventSourceIsNeverToldToGiveUp(t *testing.T) {
	t.Parallel()
	nodes := nodetest.New(t, 3, withHTTP)
	nodes.StartNode(0, nodes.Dir(0))
	for _, call := range []string{"FollowStream?job_id=job&stream=out", "WatchEvents?process_id=job", "WatchChanges"} {
		url := "http://" + nodes.Nodes[0].HTTPAddr() + httpapi.Prefix + call
		response, text := send(t, "GET", url, "", "Accept", "text/event-stream")
		if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != "text/event-stream" || !strings.HasPrefix(text, "event: ended\n") {
			t.Errorf("%s without a leader: %s: %s", call, response.Status, text)
		}
		if response, _ := send(t, "GET", url, ""); response.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s for another client: %s", call, response.Status)
		}
	}
}

func TestAListedOriginReachesOnlyStreamsAndOnlyWithAToken(t *testing.T) {
	t.Parallel()
	const listed = "https://app.example"
	nodes := nodetest.Start(t, 1, func(c *node.Config) { withHTTP(c); c.StreamOrigins = []string{listed} })
	c := dialAll(t, nodes)
	job := newStreamer(t, c, "job")
	job.write("out", "text")
	job.finish()
	token := "&token=" + must(work.StreamToken(t.Context(), c, "job", "out", 0)).Token
	for _, test := range []struct {
		verb, call, origin string
		status             int
		readable           bool
	}{
		{"GET", "FollowStream?job_id=job&stream=out" + token, listed, 200, true},
		{"OPTIONS", "FollowStream?job_id=job&stream=out" + token, listed, 204, true},
		{"GET", "FollowStream?job_id=job&stream=out", listed, 403, true},
		{"GET", "FollowStream?job_id=job&stream=log" + token, listed, 401, true},
		{"GET", "FollowStream?job_id=job&stream=out" + token, "https://other.example", 403, false},
		{"GET", "WatchEvents?process_id=job" + token, listed, 403, false},
		{"POST", "ReadStream?" + token, listed, 403, false},
	} {
		response, text := send(t, test.verb, "http://"+nodes.Nodes[0].HTTPAddr()+httpapi.Prefix+test.call, "", "Origin", test.origin, "Sec-Fetch-Site", "cross-site")
		header := response.Header
		if response.StatusCode != test.status || (header.Get("Access-Control-Allow-Origin") == listed) != test.readable || header.Get("Access-Control-Allow-Credentials") != "" {
			t.Errorf("%+v: %s %v: %s", test, response.Status, header, text)
		}
		if test.origin != listed && !strings.Contains(text, "--stream-origins") {
			t.Errorf("the error does not name the setting: %s", text)
		}
	}
}

func TestAStreamTokenReplacesCredentialsForItsStreamAlone(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	c := s.dial(t, 0, s.with(t, "worker", "app"))
	job := newStreamer(t, c, "job")
	job.write("out", "public")
	job.write("log", "private")
	nodetest.Eventually(t, "the stream is read before its token expires", func() error {
		token := must(work.StreamToken(t.Context(), c, "job", "out", time.Second)).Token
		status, text := s.get(t, 0, httpapi.Prefix+"FollowStream?job_id=job&stream=out&token="+token, "")
		// The stream stays open until the token expires.
		if !strings.Contains(text, "Unauthenticated") {
			t.Fatalf("%d: %s", status, text)
		}
		if status != http.StatusOK || !strings.Contains(text, "public") {
			return fmt.Errorf("%d: %s", status, text)
		}
		return nil
	})
	token := must(work.StreamToken(t.Context(), c, "job", "out", 0)).Token
	for path, bearer := range map[string]string{
		"FollowStream?job_id=job&stream=log&token=" + token: "", "FollowStream?job_id=job&stream=out": "", "FollowStream?job_id=job&stream=log": token,
		"WatchEvents?process_id=job": token, "ReadValue?job_id=job&entry=input": token,
	} {
		if status, text := s.get(t, 0, httpapi.Prefix+path, bearer); status != http.StatusUnauthorized {
			t.Errorf("%s: %d: %s", path, status, text)
		}
	}
	secret, _, err := s.dial(t, 0, s.with(t, "root", "operator")).CreateToken(t.Context(), registry.TokenRequest{Name: "mail", Role: registry.RoleApp, Kinds: []string{"mail"}, TTLMs: 60_000})
	if status, text := s.get(t, 0, httpapi.Prefix+"FollowStream?job_id=job&stream=out", must(secret, err)); status != http.StatusForbidden {
		t.Errorf("with a token for another kind: %d: %s", status, text)
	}
}

func TestTheTextOfAFinishedJobExpires(t *testing.T) {
	t.Parallel()
	c := dialAll(t, nodetest.Start(t, 1, func(c *node.Config) { c.StreamRetention = time.Millisecond }))
	running, finished := newStreamer(t, c, "running"), newStreamer(t, c, "finished")
	running.write("out", "text")
	finished.write("out", "text")
	finished.finish()
	nodetest.Eventually(t, "a late reader is told", func() error {
		if late := transcriptOf(t, c, "finished"); !late.Truncated || late.String() != "" {
			return errors.New(late.String())
		}
		return nil
	})
	if page := must(c.ReadStream(t.Context(), registry.StreamQuery{ProcessID: "running", Stream: "out"})); page.Chunks[0].Text != "text" {
		t.Errorf("the running job has %+v", page)
	}
}

func TestTextNeverTakesTheMemoryThatJobsNeed(t *testing.T) {
	t.Parallel()
	const quota = 2 << 20
	nodes := nodetest.Start(t, 1, func(c *node.Config) { c.Limits.StateBytes = quota })
	c := dialAll(t, nodes)
	job := newStreamer(t, c, "job")
	for i := range 80 {
		job.write(fmt.Sprint(i%4), strings.Repeat("x", 50_000))
		// A client would hide a rejection by retrying.
		if _, err := nodes.Nodes[0].RegisterProcess(t.Context(), journal.NewJob(fmt.Sprint("other-", i), "other", registry.JSON("null"))); err != nil {
			t.Fatalf("after %d writes: %v", i, err)
		}
	}
	gaps := 0
	for i := range 4 {
		if must(c.ReadStream(t.Context(), registry.StreamQuery{ProcessID: "job", Stream: fmt.Sprint(i)})).Chunks[0].Gap {
			gaps++
		}
	}
	if gaps == 0 {
		t.Error("no reader is told that text was dropped")
	}
}
