package wal

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// memoryList is a list that outlives the log.
type memoryList struct {
	data []byte
	// fails is returned by the next call that saves.
	fails error
}

func (l *memoryList) LoadLog() ([]byte, error) { return l.data, nil }

func (l *memoryList) SaveLog(data []byte) error {
	if l.fails != nil {
		return l.fails
	}
	l.data = data
	return nil
}

// history is a log under random operations, and what it has to hold.
type history struct {
	*testing.T
	random *rand.Rand
	dir    string
	list   *memoryList
	log    *Log
	// first is the index of the first of entries, which are acknowledged.
	first   uint64
	entries []*raft.Log
	term    uint64
}

var seeds = flag.Uint64("seeds", 10, "how many random histories of a log are tried")

// TestLog_MatchesModel makes random operations on a log of small files. Some are
// interrupted by a loss of power, with any part of what they wrote.
func TestLog_MatchesModel(t *testing.T) {
	slowtest.Mark(t)
	crashes := make(map[string]int)
	for seed := range *seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h := &history{T: t, random: rand.New(rand.NewPCG(seed, 0)), dir: filepath.Join(t.TempDir(), "log"), list: &memoryList{}, first: 1}
			h.open()
			for range 150 {
				h.step(crashes)
			}
			if err := h.log.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	if *seeds >= 10 {
		for _, want := range []string{"all of an append is lost", "a part of an append is left", "all of an append is left", "a removal is lost", "a removal is left"} {
			if crashes[want] == 0 {
				t.Errorf("never: %s, only %v", want, crashes)
			}
		}
	}
}

func (h *history) open() {
	h.Helper()
	log, err := Open(h.dir, h.list)
	if err != nil {
		h.Fatal(err)
	}
	log.full = 6000
	h.log = log
}

func (h *history) last() uint64 { return h.first + uint64(len(h.entries)) - 1 }

// next makes entries that may come next.
func (h *history) next() []*raft.Log {
	index := h.last() + 1
	if len(h.entries) == 0 {
		index = h.last() + 1 + h.random.Uint64N(10)
	}
	logs := make([]*raft.Log, 1+h.random.IntN(6))
	for i := range logs {
		logs[i] = &raft.Log{Index: index + uint64(i), Term: h.term, Type: raft.LogType(h.random.IntN(6)), AppendedAt: time.Unix(0, h.random.Int64())}
		// Few lengths, so that a new entry often ends where one began that was lost.
		if n := []int{0, 100, 700, 2900}[h.random.IntN(4)]; n > 0 {
			logs[i].Data = bytes.Repeat([]byte{byte(h.random.IntN(256))}, n)
		}
		if h.random.IntN(5) == 0 {
			logs[i].Extensions = []byte("more")
		}
	}
	return logs
}

// step makes one operation, and looks at what comes of it.
func (h *history) step(crashes map[string]int) {
	h.Helper()
	h.term++
	first, entries := h.first, h.entries
	var appended []*raft.Log
	var do func() error
	switch n := h.random.IntN(12); {
	case n < 7 || len(entries) == 0:
		appended = h.next()
		if len(entries) == 0 {
			first = appended[0].Index
		}
		entries = slices.Concat(entries, appended)
		do = func() error { return h.log.StoreLogs(appended) }
	case n == 7:
		from, cut := first, 1+h.random.Uint64N(uint64(len(entries)))
		do = func() error { return h.log.DeleteRange(from, from+cut-1) }
		first, entries = first+cut, entries[cut:]
	case n < 10:
		kept := h.random.IntN(len(entries))
		from, to := first+uint64(kept), h.last()
		entries = entries[:kept]
		do = func() error { return h.log.DeleteRange(from, to) }
	default:
		if err := h.log.Close(); err != nil {
			h.Fatal(err)
		}
		h.open()
		h.check()
		return
	}
	if h.random.IntN(4) > 0 {
		if err := do(); err != nil {
			h.Fatal(err)
		}
		h.first, h.entries = first, entries
		h.check()
		return
	}
	before, list := h.files(), bytes.Clone(h.list.data)
	if err := do(); err != nil {
		h.Fatal(err)
	}
	if err := h.log.Close(); err != nil {
		h.Fatal(err)
	}
	if !bytes.Equal(list, h.list.data) && h.random.IntN(2) == 0 {
		// The new list is there: all it names was synced. What was removed may be back.
		h.put(before, h.files(), func() int { return 1 }, func() bool { return h.random.IntN(2) == 0 })
		h.first, h.entries = first, entries
		if appended == nil {
			crashes["a removal is left"]++
		}
		h.open()
		h.check()
		return
	}
	// The old list is there, and any part of what was written.
	h.list.data = list
	h.put(before, h.files(), func() int { return h.random.IntN(3) }, func() bool { return true })
	h.open()
	last, err := h.log.LastIndex()
	if err != nil {
		h.Fatal(err)
	}
	switch left := int(last - h.last()); {
	case appended == nil:
		crashes["a removal is lost"]++
	case last == 0 || left == 0:
		crashes["all of an append is lost"]++
	case left < len(appended):
		crashes["a part of an append is left"]++
	default:
		crashes["all of an append is left"]++
	}
	if appended != nil && last > h.last() {
		h.first, h.entries = first, entries[:last-first+1]
	}
	h.check()
}

// check compares all that can be read.
func (h *history) check() {
	h.Helper()
	first, err1 := h.log.FirstIndex()
	last, err2 := h.log.LastIndex()
	wantFirst, wantLast := h.first, h.last()
	if len(h.entries) == 0 {
		wantFirst, wantLast = 0, 0
	}
	if err := errors.Join(err1, err2); err != nil || first != wantFirst || last != wantLast {
		h.Fatalf("it holds %d to %d, want %d to %d (%v)", first, last, wantFirst, wantLast, err)
	}
	var log raft.Log
	for i, want := range h.entries {
		if err := h.log.GetLog(h.first+uint64(i), &log); err != nil {
			h.Fatal(err)
		}
		if log.Index != want.Index || log.Term != want.Term || log.Type != want.Type || !bytes.Equal(log.Data, want.Data) ||
			!bytes.Equal(log.Extensions, want.Extensions) || !log.AppendedAt.Equal(want.AppendedAt) {
			h.Fatalf("entry %d is %+v, want %+v", want.Index, log, want)
		}
	}
	for _, index := range []uint64{0, h.first - 1, h.last() + 1} {
		if err := h.log.GetLog(index, &log); !errors.Is(err, raft.ErrLogNotFound) {
			h.Fatalf("entry %d: %v", index, err)
		}
	}
	h.checkSegments(wantLast)
}

func (h *history) checkSegments(last uint64) {
	h.Helper()
	for i, segment := range slices.Backward(h.log.Segments()) {
		info, err := h.log.files[i].f.Stat()
		if err != nil || segment.Last != last || segment.Bytes != uint64(info.Size()) {
			h.Fatalf("segment %+v should end at %d, and its file is %+v (%v)", segment, last, info, err)
		}
		last = segment.First - 1
	}
}

// files returns what is in the folder.
func (h *history) files() map[string][]byte {
	h.Helper()
	files := make(map[string][]byte)
	entries, err := os.ReadDir(h.dir)
	for _, entry := range entries {
		if err == nil {
			files[entry.Name()], err = os.ReadFile(filepath.Join(h.dir, entry.Name()))
		}
	}
	if err != nil {
		h.Fatal(err)
	}
	return files
}

// put makes the folder what a crash leaves between two states of it. part draws for each
// file whether nothing (0), all (1), or some sectors (2) of the later state are there, and
// back whether a file is that was removed.
func (h *history) put(before, after map[string][]byte, part func() int, back func() bool) {
	h.Helper()
	const sector = 512
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, ok := after[name]; !ok && back() {
			after[name] = before[name]
		}
	}
	for _, name := range slices.Sorted(maps.Keys(after)) {
		old, data := before[name], after[name]
		switch part() {
		case 0:
			data = old
		case 2:
			mixed := make([]byte, len(data))
			copy(mixed, old)
			// More often the first ones: there is something to find in them.
			for at := 0; at < len(data); at += sector {
				if h.random.IntN(4) > 0 {
					copy(mixed[at:], data[at:min(at+sector, len(data))])
				}
			}
			data = mixed
			if len(old) < len(data) && h.random.IntN(2) == 0 {
				data = data[:max(len(old), h.random.IntN(len(data)))]
			}
		}
		if err := os.WriteFile(filepath.Join(h.dir, name), data, 0o600); err != nil {
			h.Fatal(err)
		}
	}
}

// TestGetLog_ConcurrentWithWrites has many read while entries come and go at both ends.
func TestGetLog_ConcurrentWithWrites(t *testing.T) {
	dir, list := filled(t)
	log, err := Open(dir, list)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	log.full = 3000
	done := make(chan struct{})
	var reading sync.WaitGroup
	var found atomic.Int64
	for range 4 {
		reading.Go(func() {
			var entry raft.Log
			for index := uint64(1); ; index = index%300 + 1 {
				select {
				case <-done:
					return
				default:
				}
				err := log.GetLog(index, &entry)
				if err == nil && entry.Index == index {
					found.Add(1)
				} else if !errors.Is(err, raft.ErrLogNotFound) {
					t.Errorf("entry %d: %+v, %v", index, entry, err)
					return
				}
			}
		})
	}
	for index := uint64(11); index <= 300 || found.Load() == 0; index++ {
		err := log.StoreLog(&raft.Log{Index: index, Data: make([]byte, 1000)})
		if err == nil && index%7 == 0 {
			err = errors.Join(log.DeleteRange(index, index), log.StoreLog(&raft.Log{Index: index, Term: 2}))
		}
		if err == nil && index%10 == 0 {
			err = log.DeleteRange(1, index-10)
		}
		if err != nil {
			t.Error(err)
			break
		}
	}
	close(done)
	reading.Wait()
}

// filled makes a log of several files, and closes it.
func filled(t *testing.T) (dir string, list *memoryList) {
	t.Helper()
	dir, list = t.TempDir(), &memoryList{}
	log, err := Open(dir, list)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	log.full = 3000
	for index := uint64(1); index <= 10; index++ {
		if err := log.StoreLog(&raft.Log{Index: index, Data: bytes.Repeat([]byte{byte('a' + index)}, 1000)}); err != nil {
			t.Fatal(err)
		}
	}
	return dir, list
}

// edit changes the first place in the log's files where an entry's data is.
func edit(t *testing.T, dir string, index uint64, change func(data []byte, at int) []byte) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*"+fileSuffix))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		at := bytes.Index(data, bytes.Repeat([]byte{byte('a' + index)}, 1000))
		if at < 0 {
			continue
		}
		if data = change(data, at); data == nil {
			err = os.Remove(name)
		} else {
			err = os.WriteFile(name, data, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Fatalf("entry %d is nowhere", index)
}

func flip(data []byte, at int) []byte { data[at+5] ^= 1; return data }

// The files of such a log begin at 1, 4, 7 and 10.
// Covers G12.
func TestOpen_RejectsLogWithLostEntries(t *testing.T) {
	for name, test := range map[string]struct {
		index uint64
		full  uint32
		edit  func(data []byte, at int) []byte
		want  string
	}{
		"a file is gone":                      {4, 0, func([]byte, int) []byte { return nil }, syscall.ENOENT.Error()},
		"the last file is gone":               {10, 0, func([]byte, int) []byte { return nil }, syscall.ENOENT.Error()},
		"the last file is empty":              {10, 0, func([]byte, int) []byte { return []byte{} }, "corrupt"},
		"the last file has only its head":     {10, 0, func(data []byte, at int) []byte { return data[:headerBytes] }, "entry 10 was synced"},
		"the head of a file is damaged":       {4, 0, func(data []byte, at int) []byte { data[9] ^= 1; return data }, "corrupt"},
		"a file is of another log":            {4, 0, func([]byte, int) []byte { return appendHeader(nil, 4, 7) }, "another log"},
		"a file is of a later format":         {4, 0, func(data []byte, at int) []byte { return laterFormat(data) }, "format 9"},
		"an entry before the last has damage": {11, 0, flip, "entry 11 at byte"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, list := filled(t)
			log, err := Open(dir, list)
			if err != nil {
				t.Fatal(err)
			}
			for index := uint64(11); index <= 12; index++ {
				if err := log.StoreLog(&raft.Log{Index: index, Data: bytes.Repeat([]byte{byte('a' + index)}, 1000)}); err != nil {
					t.Fatal(err)
				}
			}
			log.Close()
			edit(t, dir, test.index, test.edit)
			for _, open := range []func(string, List) (*Log, error){Open, OpenReadOnly} {
				if log, err := open(dir, list); err == nil || !strings.Contains(err.Error(), test.want) {
					t.Errorf("%v, want %q", err, test.want)
					if err == nil {
						log.Close()
					}
				}
			}
		})
	}
}

func laterFormat(data []byte) []byte {
	header := appendHeader(nil, 4, 7)
	header[7] = 9
	return reseal(header)
}

// TestOpen_TornWriteIsNotResurrected has a crash leave the first and the last of three
// entries, and writes another one where the second was.
func TestOpen_TornWriteIsNotResurrected(t *testing.T) {
	dir, list := filled(t)
	entry := func(index, term uint64) *raft.Log {
		return &raft.Log{Index: index, Term: term, Data: bytes.Repeat([]byte{byte('a' + index)}, 1000)}
	}
	for i, step := range []struct {
		logs []*raft.Log
		last uint64
	}{{[]*raft.Log{entry(11, 1), entry(12, 1), entry(13, 1)}, 10}, {[]*raft.Log{entry(12, 2)}, 11}, {nil, 12}} {
		log, err := Open(dir, list)
		if err != nil {
			t.Fatal(err)
		}
		if last, _ := log.LastIndex(); last != step.last {
			t.Fatalf("step %d: it ends with entry %d, want %d", i, last, step.last)
		}
		if err := errors.Join(log.StoreLogs(step.logs), log.Close()); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			edit(t, dir, 12, flip)
		}
	}
}

// TestGetLog_DetectsCorruptOlderSegment: such a file is not read at the start.
func TestGetLog_DetectsCorruptOlderSegment(t *testing.T) {
	dir, list := filled(t)
	edit(t, dir, 5, flip)
	log, err := Open(dir, list)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	var entry raft.Log
	for index, want := range map[uint64]string{1: "", 5: "entry 5 at byte", 6: "entry 5 at byte", 7: "", 10: ""} {
		if err := log.GetLog(index, &entry); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("entry %d: %v, want %q", index, err, want)
		}
	}
}

// An operator may empty files named *.log to free a disk.
func TestGetLog_DetectsEmptiedOlderSegment(t *testing.T) {
	dir, list := filled(t)
	log, err := Open(dir, list)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	edit(t, dir, 5, func(data []byte, _ int) []byte { return data[:0] })
	var entry raft.Log
	if err := log.GetLog(5, &entry); err == nil || !strings.Contains(err.Error(), "is corrupt") {
		t.Errorf("got %v, want an error that the segment is corrupt", err)
	}
}

// TestLog_RejectsWritesAfterFailure, and finds all that was acknowledged.
func TestLog_RejectsWritesAfterFailure(t *testing.T) {
	dir, list := filled(t)
	log, err := Open(dir, list)
	if err != nil {
		t.Fatal(err)
	}
	list.fails = io.ErrShortWrite
	if err := log.DeleteRange(9, 10); !errors.Is(err, io.ErrShortWrite) {
		t.Fatal(err)
	}
	list.fails = nil
	if err := log.StoreLog(&raft.Log{Index: 11}); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("after a write that failed: %v", err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if log, err = Open(dir, list); err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	if last, _ := log.LastIndex(); last != 10 {
		t.Errorf("it ends with entry %d, want 10", last)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*")); len(left) != 4 {
		t.Errorf("files that do not belong to the log stay: %v", left)
	}
	for _, wrong := range []func() error{
		func() error { return log.StoreLog(&raft.Log{Index: 12}) },
		func() error { return log.StoreLog(&raft.Log{Index: 10}) },
		func() error { return log.DeleteRange(3, 4) },
	} {
		if err := wrong(); err == nil {
			t.Error("a gap, or an entry twice")
		}
		log.failed = nil
	}
}
