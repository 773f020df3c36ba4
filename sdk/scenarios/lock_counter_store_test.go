//go:build linux && slow

package scenarios

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"
)

// counterStore is a fenced counter. A read also raises the fence: otherwise a superseded holder could
// still write between its successor's read and write.
type counterStore struct {
	t   *testing.T
	url string

	mu sync.Mutex
	counterState
	// fence is the greatest token that has read, and unwritten means that it has not written yet.
	fence     int
	unwritten bool
	writtenAt time.Time
	responded chan struct{}
}

type counterState struct {
	value int
	// accepted and rejected count the writes of each contender.
	accepted, rejected map[string]int
	// toDelay is the contender whose next read gets a delayed response.
	toDelay string
}

func startCounterStore(t *testing.T) *counterStore {
	s := &counterStore{t: t, counterState: counterState{accepted: make(map[string]int), rejected: make(map[string]int)}}
	routes := http.NewServeMux()
	routes.HandleFunc("POST /{name}/read/{token}", s.serveRead)
	routes.HandleFunc("POST /{name}/write/{token}/{value}", s.serveWrite)
	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *counterStore) state() counterState {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.counterState
	state.accepted = maps.Clone(state.accepted)
	state.rejected = maps.Clone(state.rejected)
	return state
}

// checkExact checks that no increment was lost.
func (s *counterStore) checkExact() {
	final := s.state()
	accepted := 0
	for _, count := range final.accepted {
		accepted += count
	}
	if final.value != accepted {
		s.t.Errorf("the counter is %d after %d accepted increments", final.value, accepted)
	}
	s.t.Logf("accepted writes: %v; rejected writes: %v", final.accepted, final.rejected)
}

func (s *counterStore) delayRead(name string) (respond func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	responded := make(chan struct{})
	s.toDelay = name
	s.responded = responded
	return func() { close(responded) }
}

func (s *counterStore) number(r *http.Request, name string) int {
	n, err := strconv.Atoi(r.PathValue(name))
	if err != nil {
		s.t.Errorf("%s has an invalid %s", r.URL, name)
	}
	return n
}

func (s *counterStore) serveRead(out http.ResponseWriter, r *http.Request) {
	value, delay := s.read(r.PathValue("name"), s.number(r, "token"))
	if delay != nil {
		select {
		case <-delay:
		case <-r.Context().Done():
		}
	}
	fmt.Fprint(out, value)
}

func (s *counterStore) read(name string, token int) (value int, delay <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if token < s.fence {
		return s.value, nil
	}
	if token == s.fence {
		s.t.Errorf("%s has read with token %d, which an earlier holder had", name, token)
	}
	// Fencing alone would keep the counter exact under a lock that excludes no rival. A holder that
	// has not written was granted the lock after the last write, so it cannot have lost it this soon.
	if since := time.Since(s.writtenAt); s.unwritten && since < counterTTL/5 {
		s.t.Errorf("%s has read with token %d while token %d held the lock, %v after the last write", name, token, s.fence, since)
	}
	s.fence = token
	s.unwritten = true
	if name != s.toDelay {
		return s.value, nil
	}
	s.toDelay = ""
	return s.value, s.responded
}

// serveWrite does not tell a holder of a rejection, so that only its lock can report the loss.
func (s *counterStore) serveWrite(_ http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name := r.PathValue("name")
	if s.number(r, "token") < s.fence {
		s.rejected[name]++
		return
	}
	s.value = s.number(r, "value")
	s.accepted[name]++
	s.unwritten = false
	s.writtenAt = time.Now()
}
