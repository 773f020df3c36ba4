package transport

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
)

// TestRequestsOverHTTPCountToTheLimits has two requests under way, of which the
// caller may have no third.
func TestRequestsOverHTTPCountToTheLimits(t *testing.T) {
	node := newTestNode(t, "n1", func(c *Config) { c.Limits = Limits{Calls: 4} })
	server := NewServer(ServerConfig{Backend: newFake("n1", true)})
	t.Cleanup(server.Stop)
	arrived, answer := make(chan struct{}), make(chan struct{})
	site := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := server.Admit(HTTPContext(r), "holdfast.v1.Registry", "GetProcess"); err != nil {
			http.Error(w, err.Error(), http.StatusTooManyRequests)
			return
		}
		io.Copy(io.Discard, r.Body)
		arrived <- struct{}{}
		<-answer
	})}
	listener := node.HTTP(site, sockettest.Listen(t))
	go site.Serve(listener)
	t.Cleanup(func() { site.Close() })
	ask := func() int {
		response, err := http.Post("http://"+listener.Addr().String(), "text/plain", strings.NewReader(strings.Repeat("x", 50_000)))
		if err != nil {
			t.Error(err)
			return 0
		}
		response.Body.Close()
		return response.StatusCode
	}
	statuses := make(chan int, 2)
	for range 2 {
		go func() { statuses <- ask() }()
		<-arrived
	}
	if held := node.clients.unfinished.Load(); held < 2*40_000 {
		t.Errorf("two requests of 50,000 bytes count as %d", held)
	}
	if status := ask(); status != http.StatusTooManyRequests {
		t.Errorf("a third request: %d", status)
	}
	close(answer)
	for range 2 {
		if status := <-statuses; status != http.StatusOK {
			t.Errorf("a request within the limits: %d", status)
		}
	}
	http.DefaultClient.CloseIdleConnections()
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		node.clients.number.mu.Lock()
		left := node.clients.number.all
		node.clients.number.mu.Unlock()
		if left == 0 && node.clients.unfinished.Load() == 0 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d connections are still counted", left)
		}
	}
}
