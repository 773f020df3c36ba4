package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// The bytes of a log entry, all numbers big-endian:
//
//	entry    offset size
//	         0      1    layout of the entry, 1
//	         1      8    raft term in which the batch was decided
//	         9      8    clock stamp, epoch milliseconds
//	         17     4    count of commands
//	         21     4    CRC32C of all other bytes
//	         25          commands
//
//	command  size
//	         4      length of what follows
//	         2      kind
//	         1      flags: 1 session, 2 life, 4 fence, 8 caller, 16 fingerprint; others are invalid
//	        [32     session id 16, sequence 8, floor 8]
//	        [4      fingerprint of the arguments, not 0; only with a session, from format 3]
//	        [8      life]
//	        [10+n   fencing token 8, length of lease token 2, lease token]
//	         …      body: one msgpack map, field numbers to values
//
// A caller is a length for his name and one for the id of his token, a byte each,
// and both texts. He stands before the body.
const (
	entryLayout      = 1
	entryHeaderBytes = 25
	entryCRCOffset   = 21
	// minCommandBytes is the least that a command takes: its length, kind, flags
	// and an empty body. It bounds counts read from a log.
	minCommandBytes = 8
)

const (
	flagSession     = 1 << 0
	flagLife        = 1 << 1
	flagFence       = 1 << 2
	flagCaller      = 1 << 3
	flagFingerprint = 1 << 4
	knownFlags      = flagSession | flagLife | flagFence | flagCaller | flagFingerprint
)

// The bounds of a batch. One command over MaxEntryBytes goes alone.
const (
	MaxEntryBytes    = 512 << 10
	MaxEntryCommands = 1024
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Entry is one decoded log entry.
type Entry struct {
	// Term is the raft term in which the commands were decided.
	Term uint64
	// StampMs is the leader's clock when it proposed the entry.
	StampMs  uint64
	Commands []Command
}

// AppendCommand appends the bytes of one command, its length first. The
// command is decoded again to be sure that every replica can apply it: an
// entry that cannot be decoded would stop the whole cluster.
func AppendCommand(dst []byte, c Command) ([]byte, error) {
	dst, _, err := appendCommand(dst, c)
	return dst, err
}

// appendCommand is AppendCommand, and tells which format the command needs.
func appendCommand(dst []byte, c Command) ([]byte, need, error) { return encodeCommand(dst, c, false) }

// encodeCommand does not decode an operation of a batch again, because that happens with the whole batch.
func encodeCommand(dst []byte, c Command, inBatch bool) ([]byte, need, error) {
	start := len(dst)
	kind := c.Body.Kind()
	dst = append(dst, 0, 0, 0, 0)
	dst = append(binary.BigEndian.AppendUint16(dst, uint16(kind)), 0)
	flags := len(dst) - 1
	if c.Session != nil {
		dst[flags] |= flagSession
		dst = append(dst, c.Session.ID[:]...)
		dst = binary.BigEndian.AppendUint64(dst, c.Session.Sequence)
		dst = binary.BigEndian.AppendUint64(dst, c.Session.Floor)
		if c.Session.fingerprint != 0 {
			dst[flags] |= flagFingerprint
			dst = binary.BigEndian.AppendUint32(dst, c.Session.fingerprint)
		}
	}
	if c.Life != nil {
		dst[flags] |= flagLife
		dst = binary.BigEndian.AppendUint64(dst, *c.Life)
	}
	if c.Fence != nil {
		if len(c.Fence.LeaseToken) > registry.MaxStringBytes {
			return dst[:start], need{}, fmt.Errorf("lease token of %d bytes in a fence", len(c.Fence.LeaseToken))
		}
		dst[flags] |= flagFence
		dst = binary.BigEndian.AppendUint64(dst, c.Fence.FencingToken)
		dst = binary.BigEndian.AppendUint16(dst, uint16(len(c.Fence.LeaseToken)))
		dst = append(dst, c.Fence.LeaseToken...)
	}
	if c.Caller != nil {
		if len(c.Caller.Name) > 255 || len(c.Caller.TokenID) > 255 {
			return dst[:start], need{}, fmt.Errorf("caller %q", c.Caller.Name)
		}
		dst[flags] |= flagCaller
		dst = append(dst, byte(len(c.Caller.Name)), byte(len(c.Caller.TokenID)))
		dst = append(append(dst, c.Caller.Name...), c.Caller.TokenID...)
	}
	e := encoder{out: dst}
	if format := kinds[kind].format; format > 0 {
		e.need = need{format, kind.String()}
	}
	if b, ok := c.Body.(*Batch); ok {
		e.need = b.needed
	}
	e.value(reflect.ValueOf(c.Body))
	if !inBatch {
		if _, err := decodeBody(kind, e.out[len(dst):]); err != nil {
			return dst[:start], need{}, err
		}
	}
	dst = e.out
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst, e.need, nil
}

// AppendEntry appends the bytes of an entry whose commands were encoded by
// AppendCommand, one after the other, into commands.
func AppendEntry(dst []byte, term, stampMs uint64, count int, commands []byte) []byte {
	start := len(dst)
	dst = append(slices.Grow(dst, entryHeaderBytes+len(commands)), entryLayout)
	dst = binary.BigEndian.AppendUint64(dst, term)
	dst = binary.BigEndian.AppendUint64(dst, stampMs)
	dst = binary.BigEndian.AppendUint32(dst, uint32(count))
	dst = append(dst, 0, 0, 0, 0)
	dst = append(dst, commands...)
	binary.BigEndian.PutUint32(dst[start+entryCRCOffset:], entryChecksum(dst[start:]))
	return dst
}

// EncodeEntry returns the bytes of a whole entry.
func EncodeEntry(e Entry) ([]byte, error) {
	var commands []byte
	for _, c := range e.Commands {
		var err error
		if commands, err = AppendCommand(commands, c); err != nil {
			return nil, err
		}
	}
	return AppendEntry(nil, e.Term, e.StampMs, len(e.Commands), commands), nil
}

func entryChecksum(entry []byte) uint32 {
	crc := crc32.Checksum(entry[:entryCRCOffset], castagnoli)
	return crc32.Update(crc, castagnoli, entry[entryHeaderBytes:])
}

// DecodeEntry decodes a log entry. It never allocates by a length or count
// that it was told without having seen as many bytes.
func DecodeEntry(data []byte) (Entry, error) {
	if len(data) < 1 {
		return Entry{}, errors.New("empty entry")
	}
	if data[0] != entryLayout {
		return Entry{}, fmt.Errorf("entry of layout %d, this program reads %d", data[0], entryLayout)
	}
	if len(data) < entryHeaderBytes {
		return Entry{}, fmt.Errorf("entry of %d bytes is shorter than its header", len(data))
	}
	if want, got := binary.BigEndian.Uint32(data[entryCRCOffset:]), entryChecksum(data); want != got {
		return Entry{}, fmt.Errorf("entry checksum %08x, computed %08x", want, got)
	}
	e := Entry{Term: binary.BigEndian.Uint64(data[1:]), StampMs: binary.BigEndian.Uint64(data[9:])}
	count := int(binary.BigEndian.Uint32(data[17:]))
	rest := data[entryHeaderBytes:]
	if count > len(rest)/minCommandBytes {
		return Entry{}, fmt.Errorf("entry of %d bytes cannot hold %d commands", len(data), count)
	}
	e.Commands = make([]Command, 0, count)
	for i := range count {
		if len(rest) < 4 {
			return Entry{}, fmt.Errorf("command %d: truncated", i)
		}
		length := binary.BigEndian.Uint32(rest)
		rest = rest[4:]
		if uint64(length) > uint64(len(rest)) {
			return Entry{}, fmt.Errorf("command %d: truncated", i)
		}
		c, err := decodeCommand(rest[:length])
		if err != nil {
			return Entry{}, fmt.Errorf("command %d: %w", i, err)
		}
		e.Commands = append(e.Commands, c)
		rest = rest[length:]
	}
	if len(rest) > 0 {
		return Entry{}, fmt.Errorf("%d bytes after the last command", len(rest))
	}
	return e, nil
}

// Find returns the commands of one kind in a log entry. Of other commands it reads only the kind.
// It returns none for an entry that it cannot read: Apply says what is wrong with that entry.
func Find[T Body](data []byte) (found []T) {
	var wanted T
	if len(data) < entryHeaderBytes || data[0] != entryLayout {
		return nil
	}
	for rest := data[entryHeaderBytes:]; len(rest) >= minCommandBytes; {
		length := uint64(binary.BigEndian.Uint32(rest))
		if rest = rest[4:]; length > uint64(len(rest)) {
			return found
		}
		if Kind(binary.BigEndian.Uint16(rest)) == wanted.Kind() {
			if c, err := decodeCommand(rest[:length]); err == nil {
				found = append(found, c.Body.(T))
			}
		}
		rest = rest[length:]
	}
	return found
}

// fields reads the fixed fields of a command in turn; short is set once there
// were not enough bytes.
type fields struct {
	rest  []byte
	short bool
}

func (f *fields) take(n int) []byte {
	if len(f.rest) < n {
		f.short = true
		return make([]byte, n)
	}
	taken := f.rest[:n]
	f.rest = f.rest[n:]
	return taken
}

func decodeCommand(data []byte) (Command, error) {
	f := &fields{rest: data}
	kind := Kind(binary.BigEndian.Uint16(f.take(2)))
	flags := f.take(1)[0]
	if flags&^knownFlags != 0 {
		return Command{}, fmt.Errorf("%v: unknown flags %#x", kind, flags)
	}
	var c Command
	if flags&flagSession != 0 {
		c.Session = &SessionHeader{ID: SessionID(f.take(16)), Sequence: binary.BigEndian.Uint64(f.take(8)), Floor: binary.BigEndian.Uint64(f.take(8))}
	}
	if flags&flagFingerprint != 0 {
		fingerprint := binary.BigEndian.Uint32(f.take(4))
		if c.Session == nil || fingerprint == 0 {
			return Command{}, fmt.Errorf("%v: fingerprint is 0 or has no session", kind)
		}
		c.Session.fingerprint = fingerprint
	}
	if flags&flagLife != 0 {
		life := binary.BigEndian.Uint64(f.take(8))
		c.Life = &life
	}
	if flags&flagFence != 0 {
		fencing := binary.BigEndian.Uint64(f.take(8))
		length := int(binary.BigEndian.Uint16(f.take(2)))
		if length > registry.MaxStringBytes {
			return Command{}, fmt.Errorf("lease token of %d bytes in a fence", length)
		}
		c.Fence = &registry.Fence{FencingToken: fencing, LeaseToken: string(f.take(length))}
	}
	if flags&flagCaller != 0 {
		lengths := f.take(2)
		c.Caller = &Caller{Name: string(f.take(int(lengths[0]))), TokenID: string(f.take(int(lengths[1])))}
	}
	if f.short {
		return Command{}, errors.New("truncated header")
	}
	body, err := decodeBody(kind, f.rest)
	c.Body = body
	return c, err
}

func decodeBody(kind Kind, data []byte) (Body, error) {
	known, ok := kinds[kind]
	if !ok {
		return nil, fmt.Errorf("%v is not known to this program", kind)
	}
	body := known.body()
	err := decodeMsgpack(data, body)
	if checked, ok := body.(interface{ check() error }); ok && err == nil {
		err = checked.check()
	}
	if err != nil {
		return nil, fmt.Errorf("%v: %w", kind, err)
	}
	return body, nil
}
