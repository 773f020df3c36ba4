package wal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"time"

	"github.com/hashicorp/raft"
)

// A segment begins with a header:
//
//	offset size
//	0      4    magic "HFWL"
//	4      4    format, 1
//	8      8    index of its first entry
//	16     4    seed, a random number
//	20     4    CRC32C of the bytes before
//
// Entries follow, one after the other, and then zeros:
//
//	0      4    CRC32C of the rest of the entry, initialized with the segment's seed
//	4      4    n, the length of the data
//	8      4    m, the length of the extensions
//	12     4    offset of the write that contained this entry
//	16     8    index, never 0
//	24     8    term
//	32     8    when the leader appended it, Unix time in nanoseconds, 0 for unknown
//	40     1    type, as in package raft
//	41     n    data
//	41+n   m    extensions
const (
	magic       = "HFWL"
	format      = 1
	headerBytes = 24
	entryBytes  = 41
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendHeader(b []byte, first uint64, seed uint32) []byte {
	begin := len(b)
	b = append(b, magic...)
	b = binary.BigEndian.AppendUint32(b, format)
	b = binary.BigEndian.AppendUint64(b, first)
	b = binary.BigEndian.AppendUint32(b, seed)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[begin:], castagnoli))
}

// checkHeader checks that a segment is the one in the manifest.
func checkHeader(b []byte, first uint64, seed uint32) error {
	switch {
	case len(b) < headerBytes || string(b[:4]) != magic || binary.BigEndian.Uint32(b[20:]) != crc32.Checksum(b[:20], castagnoli):
		return fmt.Errorf("segment header (%d bytes) is corrupt", headerBytes)
	case binary.BigEndian.Uint32(b[4:]) != format:
		return fmt.Errorf("segment has format %d, but this version supports format %d", binary.BigEndian.Uint32(b[4:]), format)
	case binary.BigEndian.Uint64(b[8:]) != first || binary.BigEndian.Uint32(b[16:]) != seed:
		return fmt.Errorf("segment belongs to another log")
	}
	return nil
}

// appendEntry encodes an entry that is part of a write.
func appendEntry(b []byte, log *raft.Log, writeBegan, seed uint32) []byte {
	begin := len(b)
	b = append(b, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(len(log.Data)))
	b = binary.BigEndian.AppendUint32(b, uint32(len(log.Extensions)))
	b = binary.BigEndian.AppendUint32(b, writeBegan)
	b = binary.BigEndian.AppendUint64(b, log.Index)
	b = binary.BigEndian.AppendUint64(b, log.Term)
	var appended uint64
	if !log.AppendedAt.IsZero() {
		appended = uint64(log.AppendedAt.UnixNano())
	}
	b = binary.BigEndian.AppendUint64(b, appended)
	b = append(b, byte(log.Type))
	b = append(b, log.Data...)
	b = append(b, log.Extensions...)
	binary.BigEndian.PutUint32(b[begin:], crc32.Update(seed, castagnoli, b[begin+4:]))
	return b
}

// entryLength returns the encoded size of an entry.
func entryLength(log *raft.Log) int { return entryBytes + len(log.Data) + len(log.Extensions) }

// decode decodes the entry at the start of b and returns its length, or 0 if there is no complete
// entry with this index. log aliases b.
func decode(b []byte, index uint64, seed uint32, log *raft.Log) (length int, writeBegan uint32) {
	if len(b) < entryBytes || index == 0 || binary.BigEndian.Uint64(b[16:]) != index {
		return 0, 0
	}
	data, extensions := uint64(binary.BigEndian.Uint32(b[4:])), uint64(binary.BigEndian.Uint32(b[8:]))
	if data+extensions > uint64(len(b)-entryBytes) {
		return 0, 0
	}
	end := entryBytes + int(data+extensions)
	if binary.BigEndian.Uint32(b) != crc32.Update(seed, castagnoli, b[4:end]) {
		return 0, 0
	}
	*log = raft.Log{Index: index, Term: binary.BigEndian.Uint64(b[24:]), Type: raft.LogType(b[40])}
	if appended := binary.BigEndian.Uint64(b[32:]); appended != 0 {
		log.AppendedAt = time.Unix(0, int64(appended))
	}
	if data > 0 {
		log.Data = b[entryBytes : entryBytes+data : entryBytes+data]
	}
	if extensions > 0 {
		log.Extensions = b[entryBytes+data : end : end]
	}
	return end, binary.BigEndian.Uint32(b[12:])
}

// contents is the result of scanning a segment.
type contents struct {
	// offsets holds the start of each entry, followed by the end of the last.
	offsets []uint32
	// lastWrite is the offset of the write that contained the last entry.
	lastWrite uint32
}

// read scans up to most entries, stopping at the first incomplete one.
func read(file []byte, first uint64, seed uint32, most uint64) contents {
	c := contents{offsets: []uint32{headerBytes}, lastWrite: headerBytes}
	var log raft.Log
	for at := headerBytes; at <= len(file) && uint64(len(c.offsets)) <= most; {
		length, writeBegan := decode(file[at:], first+uint64(len(c.offsets))-1, seed, &log)
		if length == 0 {
			break
		}
		at += length
		c.offsets, c.lastWrite = append(c.offsets, uint32(at)), writeBegan
	}
	return c
}

// end is where the entries end.
func (c *contents) end() uint32 { return c.offsets[len(c.offsets)-1] }

// laterWrite searches past the scanned entries for an entry of a later write. If there is one, the
// unreadable entry had been synced, and so is corrupt rather than torn.
func laterWrite(file []byte, c contents, first uint64, seed uint32) (index uint64, found bool) {
	var log raft.Log
	next := first + uint64(len(c.offsets)) - 1
	for at := int(c.end()) + 1; at+entryBytes <= len(file); at++ {
		// Check the index first, since it is cheap and there are many offsets to try.
		index := binary.BigEndian.Uint64(file[at+16:])
		if index <= next || index > next+uint64(len(file)/entryBytes) {
			continue
		}
		if length, writeBegan := decode(file[at:], index, seed, &log); length > 0 && writeBegan > c.end() {
			return index, true
		}
	}
	return 0, false
}

// maxFile is the largest representable offset.
const maxFile = math.MaxUint32
