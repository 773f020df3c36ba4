package fsm

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/zstd"
)

// readSnapshot reads a whole snapshot into a new state. Anything that is not
// exactly what Write would have written is an error.
func readSnapshot(r io.Reader, helper Helper) (*state, error) {
	defer helper.Wait()
	l := &stateLoader{state: newState(), helper: helper, opened: newPermitQueues().opened}
	lines := l.state.lines
	lines.restoring = true
	if err := l.readAll(r, l.load); err != nil {
		return nil, err
	}
	if err := l.finish(); err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	// The lines were made before the limits were read.
	lines.all.Scan(func(its *line) bool { lines.updateLine(its); lines.review(its); return true })
	lines.restoring, lines.gained = false, nil
	l.state.restoreTrees()
	if err := l.finishPermits(); err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return l.state, nil
}

// VerifySnapshot reads a snapshot to its end and checks that it is complete: the
// header, the format, the types and lengths of all frames, their count
// and their checksum. It builds no state and holds one frame at a time, so that
// a snapshot of any size can be verified beside a running node. A snapshot that
// passes holds the bytes that Write has written.
func VerifySnapshot(r io.Reader) error {
	_, err := SummarizeSnapshot(r)
	return err
}

// Summary has the position, the members and the takeovers of a snapshot, and counts its rows.
type Summary struct {
	Position
	Members                             []Member
	Takeovers                           []TakeoverRow
	Processes, Events, Grants, Sessions uint64
	// Values counts the large values of the processes.
	Values, ValueBytes uint64
	// IncludedValues counts those whose bytes a backup has.
	IncludedValues uint64
}

// History returns the history of the state that the snapshot has.
func (s *Summary) History() History { return History{Takeovers: s.Takeovers, Revision: s.Revision} }

// SummarizeSnapshot verifies a snapshot as VerifySnapshot does, and returns its summary.
func SummarizeSnapshot(r io.Reader) (Summary, error) {
	return ReadValues(r, func(Value, []byte) error { return nil })
}

// ReadValues is like [SummarizeSnapshot], and passes each large value that a backup includes to receive,
// which must not keep the bytes.
func ReadValues(r io.Reader, receive func(Value, []byte) error) (Summary, error) {
	var f frameReader
	var sum Summary
	objects := objectReader{summary: &sum, receive: receive}
	err := f.readAll(r, func(frame byte, payload []byte) error {
		switch frame {
		case framePosition:
			return decodeMsgpack(payload, &sum.Position)
		case frameMember:
			var row member
			err := decodeMsgpack(payload, &row)
			sum.Members = append(sum.Members, row.Member)
			return err
		case frameProcess:
			sum.Processes++
		case frameEvent:
			sum.Events++
		case frameGrant:
			sum.Grants++
		case frameSession:
			sum.Sessions++
		case frameValue:
			var row Value
			err := decodeMsgpack(payload, &row)
			if row.ProcessID != "" {
				sum.Values, sum.ValueBytes = sum.Values+1, sum.ValueBytes+row.Size
			}
			return err
		case frameObject:
			return objects.begin(payload)
		case frameObjectPart:
			return objects.add(payload)
		case frameTakeover:
			var row TakeoverRow
			err := decodeMsgpack(payload, &row)
			sum.Takeovers, sum.Word = append(sum.Takeovers, row), row.Word
			return err
		}
		if loaders[frame] == nil {
			return unknownFrame(frame)
		}
		return nil
	})
	return sum, err
}

func unknownFrame(frame byte) error { return fmt.Errorf("unknown frame type %d", frame) }

// frameReader takes a snapshot apart and checks all that can be checked
// without knowing what is in the frames.
type frameReader struct {
	crc   uint32
	count uint64
	// header and payload are buffers for the current frame.
	header  [frameHeaderBytes]byte
	payload []byte
	// wrapped is set inside the wrapper of a backup, where no other wrapper may follow.
	wrapped bool
}

// readAll hands every frame of a snapshot, but for the end frame, to load. The
// payload is used again for the next frame. It looks through the wrapper of a backup.
func (f *frameReader) readAll(r io.Reader, load func(frame byte, payload []byte) error) error {
	format, err := readHeader(r)
	if err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	decompressor, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(256<<20))
	if err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	defer decompressor.Close()
	frames := bufio.NewReaderSize(decompressor, 256<<10)
	if format == firstFormat && !f.wrapped && isWrapper(frames) {
		return readWrapped(frames, load)
	}
	return f.readFrames(frames, load)
}

func (f *frameReader) readFrames(r io.Reader, load func(frame byte, payload []byte) error) error {
	for {
		number := f.count + 1
		frame, payload, err := f.next(r)
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = load(frame, payload)
		}
		if err != nil {
			return fmt.Errorf("read snapshot: frame %d: %w", number, err)
		}
	}
}

func readHeader(r io.Reader) (format uint32, err error) {
	header := make([]byte, len(snapshotMagic)+5)
	if _, err := io.ReadFull(r, header); err != nil {
		return 0, fmt.Errorf("header: %w", noEOF(err))
	}
	if string(header[:len(snapshotMagic)]) != snapshotMagic {
		return 0, errors.New("not a holdfast snapshot")
	}
	format = binary.BigEndian.Uint32(header[len(snapshotMagic):])
	version := make([]byte, header[len(header)-1])
	if _, err := io.ReadFull(r, version); err != nil {
		return 0, fmt.Errorf("header: %w", noEOF(err))
	}
	if format < firstFormat {
		return 0, fmt.Errorf("there is no format %d", format)
	}
	if format > NewestFormat {
		return 0, &FormatError{format, string(version)}
	}
	return format, nil
}

// next returns the next frame, or io.EOF for a valid end frame.
func (f *frameReader) next(r io.Reader) (frame byte, payload []byte, err error) {
	if _, err := io.ReadFull(r, f.header[:]); err != nil {
		return 0, nil, noEOF(err)
	}
	frame, length := f.header[0], binary.BigEndian.Uint32(f.header[1:])
	if length > maxFrameBytes {
		return 0, nil, fmt.Errorf("%d bytes long, the limit is %d", length, maxFrameBytes)
	}
	if uint32(cap(f.payload)) < length {
		f.payload = make([]byte, length)
	}
	payload = f.payload[:length]
	if _, err := io.ReadFull(r, payload); err != nil {
		return 0, nil, noEOF(err)
	}
	if frame == frameEnd {
		return 0, nil, cmp.Or(f.end(r, payload), io.EOF)
	}
	if (f.count == 0) != (frame == framePosition) {
		return 0, nil, errors.New("the position must come first, and once")
	}
	f.crc = crc32.Update(crc32.Update(f.crc, castagnoli, f.header[:]), castagnoli, payload)
	f.count++
	return frame, payload, nil
}

// noEOF keeps a stream that ends too early from looking like one that ended.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (f *frameReader) end(r io.Reader, payload []byte) error {
	if len(payload) != endFrameBytes {
		return fmt.Errorf("end frame of %d bytes", len(payload))
	}
	if count := binary.BigEndian.Uint64(payload); count != f.count {
		return fmt.Errorf("the end frame records %d frames, read %d", count, f.count)
	}
	if crc := binary.BigEndian.Uint32(payload[8:]); crc != f.crc {
		return fmt.Errorf("checksum %08x, computed %08x", crc, f.crc)
	}
	if f.count == 0 {
		return errors.New("the position is missing")
	}
	if n, err := r.Read(make([]byte, 1)); n != 0 || err != io.EOF {
		return errors.New("bytes after the end frame")
	}
	return nil
}
