//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// tokenHeader carries the fencing token of a write.
const tokenHeader = "Fencing-Token"

// maxContent limits the size of a request body.
const maxContent = 1 << 20

// store is an external resource that holds one text per process and accepts writes only from the
// current lease owner. PUT /PROCESS writes, with the fencing token in a header, and GET /PROCESS
// reads.
type store struct {
	fences registry.Fences

	mu    sync.Mutex
	texts map[string]text
}

// text is the stored value of one process, with the greatest fencing token accepted so far. A
// durable store must write both atomically.
type text struct {
	content string
	token   uint64
}

func newStore(fences registry.Fences) *store {
	return &store{fences: fences, texts: make(map[string]text)}
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	process := r.URL.Path[1:]
	if r.Method != http.MethodPut {
		io.WriteString(w, s.read(process).content)
		return
	}
	content, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxContent))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	token, err := strconv.ParseUint(r.Header.Get(tokenHeader), 10, 64)
	if err != nil {
		http.Error(w, "missing or invalid header "+tokenHeader, http.StatusBadRequest)
		return
	}
	if err := s.write(r.Context(), process, text{string(content), token}); err != nil {
		say("store", "rejected %q: %v", content, err)
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	say("store", "accepted %q under fencing token %d", content, token)
	w.WriteHeader(http.StatusNoContent)
}

func (s *store) read(process string) text {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.texts[process]
}

// write stores a text if its fencing token is current. It asks the cluster, because only the
// cluster knows about a new owner that has not written here yet. That response can be outdated on
// arrival, so write also compares with the greatest accepted token: once a successor has written,
// its predecessor is always rejected.
func (s *store) write(ctx context.Context, process string, wanted text) error {
	status, err := s.fences.CheckFence(ctx, process, wanted.token)
	if err != nil {
		return fmt.Errorf("cannot check fencing token %d: %w", wanted.token, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if greatest := s.texts[process].token; wanted.token < greatest {
		return fmt.Errorf("fencing token %d is smaller than %d, which has already written", wanted.token, greatest)
	}
	if !status.Current {
		return fmt.Errorf("fencing token %d is stale: the current token is %d", wanted.token, status.FencingToken)
	}
	s.texts[process] = wanted
	return nil
}
