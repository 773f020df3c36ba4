package fsm

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"io"
	"reflect"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-registry/holdfast/registry"
)

// The bytes of a snapshot, all numbers big-endian:
//
//	size
//	6     magic "HFSNAP"
//	4     format of the state
//	1+n   version of the program that raised it, its length first
//	…     one zstd stream of frames, in this order: the position, the members by
//	      node id, then for every process by id its process frame and its event
//	      frames by sequence, then the grants by session id, frame id and process
//	      id, then for every client session by id its session frame and its answer
//	      frames by sequence, then the tokens by id, then the takeovers as they
//	      came, then the rules of retention by kind, then the schedules by name and
//	      kind, then the limits, windows, turns, pruned leases and the cursor of a
//	      review, then each bulk with its items, then the merged IDs by process, then
//	      the grant histories by key and the reservations, then the streams by process
//	      and name, then the large values by ID, then the archive and its backlog by
//	      position, then the reliances by holder, then the budgets by ID, the permits by
//	      process, path and ticket, the queues to review, the outboxes by name and the IDs of
//	      signals by process, then the revocations by person, then the objects that a
//	      backup includes by ID, last the end frame
//
//	frame
//	1     frame type, zero is invalid
//	4     length of the payload
//	…     payload: one msgpack map, field numbers to values; for the end frame
//	      8 count of the frames before it, 4 CRC32C of all their bytes
const snapshotMagic = "HFSNAP"

const (
	framePosition byte = 1
	frameMember   byte = 2
	frameProcess  byte = 3
	frameEvent    byte = 4
	frameGrant    byte = 5
	frameSession  byte = 6
	frameAnswer   byte = 7
	frameToken    byte = 8
	frameTakeover byte = 9
	// frameRetention is a rule of retention.
	frameRetention   byte = 10
	frameSchedule    byte = 11
	frameLimit       byte = 12
	frameWindow      byte = 13
	frameTurn        byte = 14
	framePrunedLease byte = 15
	frameReview      byte = 16
	frameBulk        byte = 17
	frameBulkItem    byte = 18
	// frameEarlierLife is like frameProcess. With its events it stands before the present life.
	frameEarlierLife byte = 19
	frameMerge       byte = 20
	frameHistory     byte = 21
	frameStarvation  byte = 22
	frameStream      byte = 23
	frameValue       byte = 24
	frameArchive     byte = 25
	frameFinish      byte = 26
	// frameFinishEvent is like frameEvent, for a generation that only the backlog has.
	frameFinishEvent byte = 27
	frameReliance    byte = 28
	frameBudget      byte = 29
	framePermit      byte = 30
	frameOpenedQueue byte = 31
	frameOutbox      byte = 32
	frameSignalID    byte = 33
	frameRevocation  byte = 34
	// frameObject and frameObjectPart occur only in a backup.
	frameObject     byte = 35
	frameObjectPart byte = 36
	frameEnd        byte = 255
)

const (
	frameHeaderBytes = 5
	endFrameBytes    = 12
	// maxFrameBytes bounds what a restore allocates for one frame: the largest
	// row is a request, which holds few values beside its free JSON.
	maxFrameBytes = 16 << 20
)

// processFrame is a process without its events. Of the event types it has the
// declared ones only.
type processFrame struct {
	row
	EventCount uint64 `codec:"6,omitempty"`
	// Terminal is the sequence of the event that ended the process.
	Terminal uint64 `codec:"7,omitempty"`
	// Acks are the acked sequences, ascending.
	Acks []uint32 `codec:"8,omitempty"`
}

func (p *process) frame(format uint32) processFrame {
	frame := processFrame{row: p.row(), EventCount: uint64(len(p.events))}
	frame.Record.Lock = p.lock && format >= LockFormat
	if p.terminal != nil {
		frame.Terminal = p.terminal.Sequence
	}
	if p.acks != nil {
		frame.Acks = p.acks.Keys()
	}
	return frame
}

// finishFrame is an entry of the backlog. If it has Removed, the events of that follow it.
type finishFrame struct {
	finish
	Removed *processFrame `codec:"6,omitempty"`
}

// sessionFrame is a session without its answers.
type sessionFrame struct {
	session
	AnswerCount uint64 `codec:"4,omitempty"`
}

// Snapshot is a state as it was at one log entry. It never changes and may be
// written from any goroutine.
type Snapshot struct {
	frozen *frozen
	// written is how many processes Write has written.
	written atomic.Uint64
	// openValue is nil unless the large values are included, and lacking has those that could not be.
	openValue ValueOpener
	lacking   []Value
}

// Index returns the log index at which the state was frozen.
func (s *Snapshot) Index() uint64 { return s.frozen.Index }

// Progress tells how many of its processes Write has written. It may be called
// from any goroutine.
func (s *Snapshot) Progress() (written, all uint64) {
	return s.written.Load(), uint64(s.frozen.processes.Len())
}

// Write writes the snapshot, row by row.
func (s *Snapshot) Write(w io.Writer) error {
	return writeCompressed(w, s.frozen.Format, s.frozen.FormatVersion, s.writeFrames)
}

// writeCompressed writes a header, and the compressed frames after it.
func writeCompressed(w io.Writer, format uint32, version string, writeFrames func(*bufio.Writer) error) error {
	version = version[:min(len(version), 255)]
	header := binary.BigEndian.AppendUint32([]byte(snapshotMagic), format)
	header = append(append(header, byte(len(version))), version...)
	if _, err := w.Write(header); err != nil {
		return err
	}
	compressor, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return err
	}
	if err := writeFrames(bufio.NewWriterSize(compressor, 256<<10)); err != nil {
		return err
	}
	return compressor.Close()
}

// Hash returns the SHA-256 of the snapshot's frames in hex. Equal states have
// equal hashes; it takes time in proportion to the state.
func (s *Snapshot) Hash() (string, error) {
	digest := sha256.New()
	if err := s.writeFrames(bufio.NewWriterSize(digest, 64<<10)); err != nil {
		return "", err
	}
	return hex.EncodeToString(digest.Sum(nil)), nil
}

func (s *Snapshot) writeFrames(w *bufio.Writer) error {
	f := &frameWriter{w: w}
	s.frozen.write(f, &s.written)
	if s.openValue != nil {
		s.writeValues(f)
	}
	f.end()
	if f.err != nil {
		return f.err
	}
	return w.Flush()
}

// frameWriter writes frames and keeps their count and checksum. After an error
// it writes nothing more.
type frameWriter struct {
	encoder
	w     io.Writer
	err   error
	crc   uint32
	count uint64
}

// write tells whether to go on.
func (f *frameWriter) write(frame byte, payload any) bool {
	if f.err != nil {
		return false
	}
	f.out = append(f.out[:0], frame, 0, 0, 0, 0)
	f.value(reflect.ValueOf(payload))
	return f.finishFrame()
}

// writeRaw is write for a payload that is not encoded.
func (f *frameWriter) writeRaw(frame byte, payload []byte) bool {
	if f.err != nil {
		return false
	}
	f.out = append(append(f.out[:0], frame, 0, 0, 0, 0), payload...)
	return f.finishFrame()
}

// finishFrame fills in the length of the frame in the buffer, and writes it.
func (f *frameWriter) finishFrame() bool {
	binary.BigEndian.PutUint32(f.out[1:], uint32(len(f.out)-frameHeaderBytes))
	f.crc = crc32.Update(f.crc, castagnoli, f.out)
	f.count++
	_, f.err = f.w.Write(f.out)
	return f.err == nil
}

func (f *frameWriter) end() {
	if f.err != nil {
		return
	}
	out := []byte{frameEnd, 0, 0, 0, endFrameBytes}
	out = binary.BigEndian.AppendUint64(out, f.count)
	out = binary.BigEndian.AppendUint32(out, f.crc)
	_, f.err = f.w.Write(out)
}

func (s *frozen) write(f *frameWriter, written *atomic.Uint64) {
	f.write(framePosition, &s.Position)
	s.members.Scan(func(_ string, m member) bool { return f.write(frameMember, &m) })
	var frame processFrame
	writeLife := func(p *process, frameType byte) {
		frame = p.frame(s.Format)
		f.write(frameType, &frame)
		for _, e := range p.events {
			f.write(frameEvent, e)
		}
	}
	s.processes.Scan(func(_ string, p *process) bool {
		if p.earlier() != nil {
			writeLife(p.earlier(), frameEarlierLife)
		}
		writeLife(p, frameProcess)
		written.Add(1)
		return f.err == nil
	})
	s.grants.Scan(func(g *grant) bool { return f.write(frameGrant, g) })
	s.sessions.Scan(func(_ string, row *session) bool {
		f.write(frameSession, &sessionFrame{session: *row, AnswerCount: uint64(len(row.answers))})
		for i := range row.answers {
			f.write(frameAnswer, &row.answers[i])
		}
		return f.err == nil
	})
	s.tokens.Scan(func(_ string, row *token) bool { return f.write(frameToken, row) })
	for i := range s.takeovers {
		f.write(frameTakeover, &s.takeovers[i])
	}
	for i := range s.retention {
		f.write(frameRetention, &s.retention[i])
	}
	s.schedules.Scan(func(_ string, row *Schedule) bool { return f.write(frameSchedule, row) })
	s.limits.Scan(func(row limitRow) bool { return f.write(frameLimit, &row) })
	s.windows.Scan(func(_ string, row window) bool { return f.write(frameWindow, &row) })
	s.turns.Scan(func(row turnRow) bool { return f.write(frameTurn, &row) })
	s.prunedLeases.Scan(func(row prunedLease) bool { return f.write(framePrunedLease, &row) })
	if s.cursor != nil {
		f.write(frameReview, s.cursor)
	}
	for _, b := range s.bulks {
		f.write(frameBulk, &b.Bulk)
		b.pending.Scan(func(_ string, item BulkItem) bool { return f.write(frameBulkItem, &item) })
		b.refused.Scan(func(_ string, item BulkItem) bool { return f.write(frameBulkItem, &item) })
	}
	s.merges.Scan(func(row *mergeRow) bool { return f.write(frameMerge, row) })
	s.histories.Scan(func(_ string, row grantHistory) bool { return f.write(frameHistory, &row) })
	if !s.starvation.empty() {
		f.write(frameStarvation, &s.starvation)
	}
	s.streams.Scan(func(row *stream) bool { return f.write(frameStream, row) })
	s.values.Scan(func(_ string, row *Value) bool { return f.write(frameValue, row) })
	if s.archive.Last > 0 {
		f.write(frameArchive, &s.archive)
	}
	s.backlog.Scan(func(_ uint64, row *finish) bool {
		if row.removed == nil {
			return f.write(frameFinish, &finishFrame{finish: *row})
		}
		f.write(frameFinish, &finishFrame{*row, new(row.removed.frame(s.Format))})
		for _, e := range row.removed.events {
			f.write(frameFinishEvent, e)
		}
		return f.err == nil
	})
	s.reliances.Scan(func(row reliance) bool { return f.write(frameReliance, &row) })
	s.budgets.Scan(func(_ uint64, row *budget) bool { return f.write(frameBudget, row) })
	s.permits.Scan(func(row *permit) bool { return f.write(framePermit, row) })
	s.opened.Scan(func(row opening) bool { return f.write(frameOpenedQueue, &row) })
	s.outboxes.Scan(func(_ string, row *outbox) bool { return f.write(frameOutbox, row) })
	s.signalIDs.Scan(func(row *mergeRow) bool { return f.write(frameSignalID, row) })
	s.revocations.Scan(func(_ string, row registry.Revocation) bool { return f.write(frameRevocation, &row) })
}
