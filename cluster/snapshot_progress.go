package cluster

import (
	"fmt"
	"io"
	"log/slog"
	"time"
)

const (
	// progressInterval is how often a long operation logs its progress.
	progressInterval = 2 * time.Second
	// pacedBytes and pacedPause throttle background reads to at most 64 MiB/s.
	pacedBytes = 1 << 20
	pacedPause = time.Second / 64
)

// meter logs the progress of a snapshot read or write. It aborts the operation when the node is
// closed, because Raft's shutdown would wait for it.
type meter struct {
	closing <-chan struct{}
	logger  *slog.Logger
	what    string
	// size is the total number of bytes, or 0 if unknown.
	size  int64
	bytes int64
	since time.Time
	// chunks counts calls.
	chunks int
}

func newMeter(logger *slog.Logger, closing <-chan struct{}, what string, size int64) *meter {
	return &meter{logger: logger, closing: closing, what: what, size: size, since: time.Now()}
}

func (m *meter) count(n int, err error) (int, error) {
	m.bytes += int64(n)
	m.chunks++
	select {
	case <-m.closing:
		return n, errClosed
	default:
	}
	if time.Since(m.since) < progressInterval {
		return n, err
	}
	m.since = time.Now()
	args := []any{"bytes", m.bytes}
	if m.size > 0 {
		args = append(args, "of_bytes", m.size, "percent", fmt.Sprintf("%.0f", 100*float64(m.bytes)/float64(m.size)))
	}
	m.logger.Info(m.what, args...)
	return n, err
}

// meteredReader reports the progress of reads. atEnd, if set, is called at EOF.
type meteredReader struct {
	io.Reader
	*meter
	atEnd func()
}

func (r meteredReader) Read(p []byte) (int, error) {
	n, err := r.count(r.Reader.Read(p))
	if err == io.EOF && r.atEnd != nil {
		r.atEnd()
	}
	return n, err
}

// meteredWriter reports the progress of writes.
type meteredWriter struct {
	io.Writer
	*meter
}

func (w meteredWriter) Write(p []byte) (int, error) {
	n, err := w.count(w.Writer.Write(p))
	if w.chunks == 2 {
		failpoint("snapshot.write.middle")
	}
	return n, err
}

// pacedReader throttles reads so that they do not compete with the log for the disk.
type pacedReader struct {
	io.Reader
	// stop aborts the read when it is closed.
	stop  <-chan struct{}
	bytes int
}

func (r *pacedReader) Read(p []byte) (int, error) {
	if r.bytes >= pacedBytes {
		r.bytes = 0
		select {
		case <-r.stop:
			return 0, errClosed
		case <-time.After(pacedPause):
		}
	}
	n, err := r.Reader.Read(p[:min(len(p), pacedBytes)])
	r.bytes += n
	return n, err
}
