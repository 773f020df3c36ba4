package wal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"flag"
	"hash/crc32"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// reseal gives a header the checksum that fits.
func reseal(header []byte) []byte {
	binary.BigEndian.PutUint32(header[20:], crc32.Checksum(header[:20], castagnoli))
	return header
}

// sample is a file of two writes.
func sample() []byte {
	b := appendHeader(nil, 7, 0xfeedbeef)
	b = appendEntry(b, &raft.Log{Index: 7, Term: 2, Type: raft.LogNoop, AppendedAt: time.Unix(0, 1_800_000_000_000_000_000)}, headerBytes, 0xfeedbeef)
	b = appendEntry(b, &raft.Log{Index: 8, Term: 2, Data: []byte("data")}, headerBytes, 0xfeedbeef)
	return appendEntry(b, &raft.Log{Index: 9, Term: 3, Data: []byte("later"), Extensions: []byte("more")}, uint32(len(b)), 0xfeedbeef)
}

var update = flag.Bool("update", false, "write the golden file anew")

// TestFormat_MatchesGoldenFile compares with a file of format 1, which is never to change.
func TestFormat_MatchesGoldenFile(t *testing.T) {
	const path = "testdata/format1.hex"
	if *update {
		if err := os.WriteFile(path, []byte(hex.Dump(sample())), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := hex.Dump(sample()); got != string(golden) {
		t.Errorf("the file is\n%s\nwant\n%s", got, golden)
	}
}

// FuzzRead reads any bytes: nothing is read but what is written the same way.
func FuzzRead(f *testing.F) {
	f.Add(sample())
	f.Add(append(sample(), make([]byte, 100)...))
	broken := sample()
	broken[70] ^= 1
	f.Add(broken)
	f.Fuzz(func(t *testing.T, data []byte) {
		first, seed := uint64(7), uint32(0xfeedbeef)
		_ = checkHeader(data, first, seed)
		if len(data) < headerBytes {
			return
		}
		c := read(data, first, seed, maxFile)
		laterWrite(data, c, first, seed)
		var log raft.Log
		for i, at := range c.offsets[:len(c.offsets)-1] {
			end := c.offsets[i+1]
			length, writeBegan := decode(data[at:], first+uint64(i), seed, &log)
			if again := appendEntry(nil, &log, writeBegan, seed); length != int(end-at) || !bytes.Equal(again, data[at:end]) {
				t.Fatalf("entry %d was read from %x, and is written as %x", log.Index, data[at:end], again)
			}
		}
	})
}
