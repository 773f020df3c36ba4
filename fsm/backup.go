package fsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// A client verifies a backup while it saves it, so it could not save one in a format that is newer
// than its own. It gets the snapshot inside a wrapper instead, which is framed as a snapshot of
// format 1:
//
//   - the position, with the fields of format 1 and the true format, by which a reader that is too
//     old refuses to restore it;
//   - an empty frame for each process, event, grant and client session, so that it reports the
//     right counts;
//   - answer frames, which it does not decode, with the bytes of the snapshot.
//
// Released readers rely on this layout, so it never changes.
const (
	// firstWrappedFormat: released nodes sent formats 1 and 2 as they are.
	firstWrappedFormat = 3
	wrappedPartBytes   = 256 << 10
)

// WriteBackup writes the snapshot for a caller that reads formats up to readsFormat, which is 0 if
// it did not say. [Machine.Restore] and [SummarizeSnapshot] accept both forms of the result.
func (s *Snapshot) WriteBackup(w io.Writer, readsFormat uint32) error {
	state := s.frozen
	if state.Format < firstWrappedFormat || state.Format <= readsFormat {
		return s.Write(w)
	}
	return writeCompressed(w, firstFormat, state.FormatVersion, func(w *bufio.Writer) error {
		f := &frameWriter{w: w}
		f.write(framePosition, &Position{
			Index: state.Index, Term: state.Term, Revision: state.Revision, ClockMs: state.ClockMs, LeaseTimeMs: state.LeaseTimeMs,
			Fencing: state.Fencing, TakeoverTerm: state.TakeoverTerm, Proposer: state.Proposer, ClusterID: state.ClusterID,
			Format: state.Format, FormatVersion: state.FormatVersion,
		})
		empty := func(frame byte, count int) {
			for range count {
				f.writeRaw(frame, nil)
			}
		}
		empty(frameProcess, state.processes.Len())
		state.processes.Scan(func(_ string, p *process) bool {
			for ; p != nil; p = p.earlier() {
				empty(frameEvent, len(p.events))
			}
			return f.err == nil
		})
		empty(frameGrant, state.grants.Len())
		empty(frameSession, state.sessions.Len())
		parts := bufio.NewWriterSize(partWriter{f, frameAnswer}, wrappedPartBytes)
		if err := s.Write(parts); err != nil {
			return err
		}
		if err := parts.Flush(); err != nil {
			return err
		}
		f.end()
		if f.err != nil {
			return f.err
		}
		return w.Flush()
	})
}

// partWriter writes bytes as the payloads of frames of one type.
type partWriter struct {
	frames *frameWriter
	frame  byte
}

func (w partWriter) Write(p []byte) (n int, err error) {
	for n < len(p) {
		part := p[n:min(len(p), n+wrappedPartBytes)]
		if !w.frames.writeRaw(w.frame, part) {
			return n, w.frames.err
		}
		n += len(part)
	}
	return n, nil
}

// isWrapper reports whether the frames behind a header of format 1 wrap a snapshot that this
// version reads. A wrapper around a newer one passes for a plain snapshot, as it does with released
// readers: it can be verified and summarized, and a restore rejects its position.
func isWrapper(frames *bufio.Reader) bool {
	header, err := frames.Peek(frameHeaderBytes)
	if err != nil || header[0] != framePosition {
		return false
	}
	frame, err := frames.Peek(frameHeaderBytes + int(min(binary.BigEndian.Uint32(header[1:]), maxFrameBytes)))
	var position Position
	return err == nil && decodeMsgpack(frame[frameHeaderBytes:], &position) == nil &&
		position.Format >= firstWrappedFormat && position.Format <= NewestFormat
}

// readWrapped reads the snapshot inside a wrapper. That verifies the wrapper too, because a
// snapshot is read to the end of its input.
func readWrapped(frames io.Reader, load func(frame byte, payload []byte) error) error {
	return (&frameReader{wrapped: true}).readAll(&wrappedReader{r: frames}, load)
}

// wrappedReader reads the payloads of a wrapper's answer frames. It returns io.EOF only after a
// valid end frame.
type wrappedReader struct {
	r      io.Reader
	frames frameReader
	rest   []byte
	err    error
}

func (w *wrappedReader) Read(p []byte) (int, error) {
	for len(w.rest) == 0 && w.err == nil {
		frame, payload, err := w.frames.next(w.r)
		switch {
		case err == io.EOF:
			w.err = err
		case err != nil:
			w.err = fmt.Errorf("wrapper: %w", err)
		case frame == frameAnswer:
			w.rest = payload
		case frame != framePosition && len(payload) > 0:
			w.err = errors.New("the header has format 1, and the state a later one")
		}
	}
	if len(w.rest) == 0 {
		return 0, w.err
	}
	n := copy(p, w.rest)
	w.rest = w.rest[n:]
	return n, nil
}
