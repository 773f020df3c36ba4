package node_test

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/profiles"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestHTTPSemantics checks every route against RFC 9110.
func TestHTTPSemantics(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(c *node.Config) { c.HTTPAddr, c.Profiles = "127.0.0.1:0", profiles.Handler() })
	addr := c.Nodes[c.AwaitLeader()].HTTPAddr()
	url := "http://" + addr
	if response, text := send(t, "POST", url+"/api/v1/RegisterProcess", `{"registration":{"id":"p","input":{"type":"external"},"disposition":"rerunnable"}}`); response.StatusCode != http.StatusOK {
		t.Fatal(text)
	}

	t.Run("OPTIONS and 405 list the methods that work", func(t *testing.T) {
		const read, call, both = "GET, HEAD, OPTIONS", "OPTIONS, POST", "GET, HEAD, OPTIONS, POST"
		for path, allow := range map[string]string{
			"/": read, "/healthz": read, "/readyz": read, "/metrics": read, "/ui/": read, "/ui/app.js": read,
			"/ui/journal/EventsAfter": call, "/api/v1/GetProcess": call, "/api/v1/WatchEvents": both, "/debug/pprof/cmdline": both,
		} {
			for _, method := range []string{"GET", "HEAD", "OPTIONS", "POST", "PUT", "DELETE", "TRACE"} {
				response, _ := send(t, method, url+path, "")
				rejected := response.StatusCode == http.StatusMethodNotAllowed
				if rejected == strings.Contains(allow, method) || method == "OPTIONS" && response.StatusCode != http.StatusNoContent ||
					(rejected || method == "OPTIONS") && response.Header.Get("Allow") != allow {
					t.Errorf("%s %s: %s, Allow: %s", method, path, response.Status, response.Header.Get("Allow"))
				}
			}
		}
	})

	t.Run("statuses and headers", func(t *testing.T) {
		const get, plain = "POST /api/v1/GetProcess", `{"process_id":"p"}`
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		io.WriteString(w, plain)
		w.Close()
		script, _ := send(t, "GET", url+"/ui/app.js", "")
		for _, test := range []struct {
			request, body, sent string
			status              int
			want                string
		}{
			{get, plain, `Content-Type: Application/JSON ;; Charset="UTF-8"`, 200, "Content-Type: application/json"},
			{get, plain, "Content-Type: text/plain", 400, "Accept: application/json"},
			{get, `{"Content-Type":1}`, "", 400, ""},
			{get, compressed.String(), "Content-Encoding: gzip", 400, "Accept-Encoding: identity"},
			{get, plain, "Content-Encoding: utf-8", 200, ""},
			{get, "{", "Content-Encoding: Identity", 400, ""},
			{get, plain, "Accept: text/html", 200, "Content-Type: application/json"},
			{get, plain, "Expect: 100-Continue", 200, ""},
			{get, plain, "Expect: more", 417, ""},
			{"OPTIONS /api/v1/GetProcess", "", "Sec-Fetch-Site: cross-site", 403, "Access-Control-Allow-Origin: "},
			{"OPTIONS /api/v1/NoSuchMethod", "", "", 404, ""},
			{"HEAD /api/v1/WatchEvents?process_id=unknown", "", "", 404, ""},
			{"GET /healthz", "", "", 200, "Cache-Control: no-store"},
			{"GET /metrics", "", "", 200, "Vary: Accept, Accept-Encoding"},
			{"GET /ui/app.js", "", "If-None-Match: " + script.Header.Get("ETag"), 304, "Cache-Control: no-cache"},
			{"GET /ui/app.js", "", `If-None-Match: "older"`, 200, ""},
			{"GET /ui/missing.js", "", "If-None-Match: " + script.Header.Get("ETag"), 404, "ETag: "},
		} {
			method, path, _ := strings.Cut(test.request, " ")
			var headers []string
			if test.sent != "" {
				headers = strings.SplitN(test.sent, ": ", 2)
			}
			response, text := send(t, method, url+path, test.body, headers...)
			if name, value, _ := strings.Cut(test.want, ": "); response.StatusCode != test.status || response.Header.Get(name) != value {
				t.Errorf("%s with %q: %s, %v, %.200s", test.request, test.sent, response.Status, response.Header, text)
			}
		}
	})

	// exchange sends requests without bodies over one connection, and returns the last response.
	exchange := func(t *testing.T, headers string, requests ...string) (response *http.Response) {
		t.Helper()
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(nodetest.Patience))
		reader := bufio.NewReader(conn)
		for _, request := range requests {
			fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: %s\r\n%s\r\n", request, addr, headers)
			if response, err = http.ReadResponse(reader, &http.Request{Method: strings.Fields(request)[0]}); err != nil {
				t.Fatalf("%s: %v", request, err)
			}
		}
		return response
	}
	t.Run("HEAD of a stream frees its connection", func(t *testing.T) {
		response := exchange(t, "", "HEAD /api/v1/WatchChanges", "HEAD /api/v1/WatchEvents?process_id=p", "HEAD /api/v1/WatchChanges")
		if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != "text/event-stream" || response.ContentLength != -1 {
			t.Errorf("%s, %v", response.Status, response.Header)
		}
	})
	t.Run("a body that is too large is not asked for", func(t *testing.T) {
		response := exchange(t, "Content-Type: application/json\r\nContent-Length: 100000000\r\nExpect: 100-continue\r\n", "POST /api/v1/GetProcess")
		if response.StatusCode != http.StatusBadRequest {
			t.Error(response.Status)
		}
	})
}

func TestTheBearerSchemeIsCaseInsensitive(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	operator := s.dial(t, 0, s.with(t, "ann", certs.RoleOperator))
	secret, _, err := operator.CreateToken(t.Context(), registry.TokenRequest{Name: "prometheus", Role: registry.RoleObserver, TTLMs: 600_000})
	if err != nil {
		t.Fatal(err)
	}
	source, err := certs.Open(certs.Files{CA: s.file("ca")})
	if err != nil {
		t.Fatal(err)
	}
	https := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: source.Roots()}}}
	defer https.CloseIdleConnections()
	for _, path := range []string{"/metrics", "/api/v1/WatchChanges"} {
		for authorization, status := range map[string]int{
			"bearer " + secret: 200, "BEARER   " + secret: 200, "Bearer" + secret: 401, "Basic " + secret: 401, "Bearer": 401,
		} {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodHead, "https://"+s.Nodes[0].HTTPAddr()+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Authorization", authorization)
			response, err := https.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if challenge := response.Header.Get("WWW-Authenticate"); response.StatusCode != status || status == 401 && challenge != `Bearer realm="holdfast"` {
				t.Errorf("%s with %q: %s, %q", path, authorization, response.Status, challenge)
			}
		}
	}
}
