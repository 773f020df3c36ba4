package valuestore

import (
	"context"
	"fmt"
	"io"
	"sync"
)

// A source reads the contents of a Put. It withholds the last bytes until the underlying reader has
// ended cleanly, because an S3 server stores an object as soon as it has all of them.
type source struct {
	ctx  context.Context
	size int64

	mu   sync.Mutex // net/http reads on its own goroutine, even after the response has arrived
	r    io.Reader  // nil once the source is finished
	read int64
	err  error
}

func (s *source) Read(p []byte) (n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return 0, s.err
	case s.r == nil:
		return 0, io.ErrClosedPipe
	}
	if n, s.err = s.next(p); s.err != nil && s.err != io.EOF {
		return 0, s.err
	}
	return n, s.err
}

func (s *source) next(p []byte) (n int, err error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	if left := s.size - s.read; left > 0 {
		n, err = s.r.Read(p[:min(int64(len(p)), left)])
		s.read += int64(n)
	}
	switch {
	case err == io.EOF && s.read < s.size:
		return 0, fmt.Errorf("the value has %d of its %d bytes: %w", s.read, s.size, io.ErrUnexpectedEOF)
	case err != nil || s.read < s.size:
		return n, err
	}
	if _, err = io.ReadFull(s.r, make([]byte, 1)); err == nil {
		return 0, fmt.Errorf("the value has more than its %d bytes", s.size)
	}
	return n, err
}

// finish ends all use of the underlying reader, and returns its error, if it had one.
func (s *source) finish() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.r = nil
	if s.err == io.EOF {
		return nil
	}
	return s.err
}
