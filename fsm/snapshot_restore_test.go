package fsm

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// framesOf returns the frames inside a snapshot.
func framesOf(t testing.TB, file []byte) []byte {
	version := int(file[len(snapshotMagic)+4])
	decompressor, err := zstd.NewReader(bytes.NewReader(file[len(snapshotMagic)+5+version:]))
	if err != nil {
		t.Fatal(err)
	}
	defer decompressor.Close()
	frames, err := io.ReadAll(decompressor)
	if err != nil {
		t.Fatal(err)
	}
	return frames
}

// fileOf makes a snapshot of frames.
func fileOf(t testing.TB, frames []byte) []byte {
	file := bytes.NewBufferString(snapshotMagic + "\x00\x00\x00\x01\x00")
	compressor, err := zstd.NewWriter(file, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		t.Fatal(err)
	}
	_, err = compressor.Write(frames)
	if err := errors.Join(err, compressor.Close()); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// sealed makes a snapshot of frames without their end.
func sealed(t testing.TB, frames ...[]byte) []byte { return fileOf(t, ended(frames...)) }

// ended puts the end frame behind others.
func ended(frames ...[]byte) []byte {
	out := bytes.NewBuffer(bytes.Join(frames, nil))
	f := &frameWriter{w: out, crc: crc32.Checksum(out.Bytes(), castagnoli), count: uint64(len(frames))}
	f.end()
	return out.Bytes()
}

func frame(t testing.TB, kind byte, payload any) []byte {
	w := new(bytes.Buffer)
	if f := (&frameWriter{w: w}); !f.write(kind, payload) {
		t.Fatal(f.err)
	}
	return w.Bytes()
}

func TestASpoiltSnapshotIsRefusedAndChangesNothing(t *testing.T) {
	r := goldenState(t)
	good := write(t, r.m.Snapshot())
	frames := framesOf(t, good)
	position := frame(t, framePosition, &Position{Format: firstFormat})
	process := func(id string, change ...func(*processFrame)) []byte {
		var f processFrame
		f.Record.ID, f.Record.Life, f.Record.Revision, f.Record.RegistrationHash = id, 1, 1, strings.Repeat("0", 64)
		for _, change := range change {
			change(&f)
		}
		return frame(t, frameProcess, &f)
	}
	events := func(count, terminal uint64) func(*processFrame) {
		return func(f *processFrame) { f.EventCount, f.Terminal = count, terminal }
	}
	acks := func(sequences ...uint32) func(*processFrame) { return func(f *processFrame) { f.Acks = sequences } }
	plain := frame(t, frameEvent, &event{ProcessEvent: registry.ProcessEvent{EventType: "note"}})
	held := func(session, in, id string) []byte {
		return frame(t, frameGrant, &grant{Scope: scope(session, in), ProcessID: id})
	}
	client := func(id SessionID, answers uint64) []byte {
		return frame(t, frameSession, &sessionFrame{session{ID: id, Floor: 2, EndMs: 1}, answers})
	}
	kept := appendMsgpack(nil, &answer{Kind: KindAckWake})
	answered := func(sequence uint64, data []byte) []byte { return frame(t, frameAnswer, &keptAnswer{sequence, data}) }
	rows := func(frames ...[]byte) []byte { return sealed(t, append([][]byte{position}, frames...)...) }

	// These are found without a look into the frames.
	damaged := map[string]struct {
		file   []byte
		reason string
	}{
		"another file":               {[]byte("anything else"), "not a holdfast snapshot"},
		"no whole header":            {good[:7], "header"},
		"the format 0":               {patch(good, 9, 0), "there is no format 0"},
		"cut off":                    {good[:len(good)-20], "EOF"},
		"cut off frames":             {fileOf(t, frames[:len(frames)-3]), "EOF"},
		"cut off between frames":     {fileOf(t, frames[:len(frames)-frameHeaderBytes-endFrameBytes]), "EOF"},
		"bytes after the end":        {fileOf(t, append(bytes.Clone(frames), 0)), "bytes after the end"},
		"a flipped bit":              {fileOf(t, patch(frames, bytes.Index(frames, []byte("late")), 'L')), "checksum"},
		"another count":              {fileOf(t, patch(frames, len(frames)-5, 99)), "the end frame records"},
		"nothing at all":             {sealed(t), "the position is missing"},
		"no position":                {sealed(t, process("p")), "the position must come first"},
		"a position twice":           {rows(position), "the position must come first"},
		"a frame over the limit":     {fileOf(t, []byte{1, 0xff, 0xff, 0xff, 0xff}), "the limit is"},
		"a short end frame":          {fileOf(t, append(bytes.Clone(position), frameEnd, 0, 0, 0, 1, 1)), "end frame of 1 bytes"},
		"a frame of a later version": {rows(frame(t, 200, &Member{"n", "i"})), "unknown frame type 200"},
	}
	spoilt := map[string]struct {
		file   []byte
		reason string
	}{
		"a frame not canonical": {sealed(t, frame(t, framePosition, []uint64{1, 2})), "canonical"},
		"a field of a later version": {rows(frame(t, frameMember, &struct {
			X string `codec:"9"`
		}{})), "member has no field 9"},
		"a word of a later version":     {rows(process("p", func(f *processFrame) { f.Record.Disposition = 77 })), "RecoveryDisposition has no enum value 77"},
		"members twice":                 {rows(frame(t, frameMember, &Member{"n", "i"}), frame(t, frameMember, &Member{"n", "i"})), "out of order"},
		"a member behind a process":     {rows(process("p"), frame(t, frameMember, &Member{"n", "i"})), "type 2 after one of type 3"},
		"a process twice":               {rows(process("p"), process("p")), "twice or out of order"},
		"processes out of order":        {rows(process("q"), process("p")), "twice or out of order"},
		"an event too many":             {rows(process("p"), plain), "belongs to no process"},
		"an event of nobody":            {rows(plain), "belongs to no process"},
		"an event too few":              {rows(process("p", events(2, 0)), plain), "lacks 1 events"},
		"an event too few inside":       {rows(process("p", events(1, 0)), process("q")), "lacks 1 events"},
		"too many events":               {rows(process("p", events(1<<40, 0))), "process with 1099511627776 events"},
		"a terminal that is none":       {rows(process("p", events(1, 1)), plain), "was not finished by its event 1"},
		"a terminal of the future":      {rows(process("p", events(1, 2)), plain), "was not finished by its event 2"},
		"a holder without owner":        {rows(process("p", func(f *processFrame) { f.Lease = new(lease) })), "has no owner"},
		"a hash that is none":           {rows(process("p", func(f *processFrame) { f.Record.RegistrationHash = strings.Repeat("F", 64) })), "invalid registration hash"},
		"an ack of nothing":             {rows(process("p", acks(0))), "the ack of sequence 0"},
		"an ack twice":                  {rows(process("p", acks(3, 3))), "the ack of sequence 3"},
		"acks out of order":             {rows(process("p", acks(3, 2))), "the ack of sequence 2"},
		"an ack out of range":           {rows(process("p", acks(registry.MaxEventSequence+1))), "the ack of sequence 100005"},
		"a grant of nobody":             {rows(process("p"), held("s", "", "q")), "a grant for the unknown process"},
		"a grant twice":                 {rows(process("p"), held("s", "", "p"), held("s", "", "p")), "twice or out of order"},
		"grants out of order":           {rows(process("p"), held("s", "f", "p"), held("s", "", "p")), "twice or out of order"},
		"a grant before the last event": {rows(process("p", events(1, 0)), held("s", "", "p"), plain), "lacks 1 events"},
		"a session twice":               {rows(client(sessionA, 0), client(sessionA, 0)), "twice or out of order"},
		"an answer of nobody":           {rows(answered(2, kept)), "belongs to no session"},
		"an answer too many":            {rows(client(sessionA, 1), answered(2, kept), answered(3, kept)), "belongs to no session"},
		"an answer too few":             {rows(client(sessionA, 2), answered(2, kept)), "lacks 1 responses"},
		"an answer too few inside":      {rows(client(sessionA, 1), client(sessionB, 0)), "lacks 1 responses"},
		"answers out of order":          {rows(client(sessionA, 2), answered(3, kept), answered(2, kept)), "out of order"},
		"an answer below the floor":     {rows(client(sessionA, 1), answered(1, kept)), "out of order"},
		"an answer that is none":        {rows(client(sessionA, 1), answered(2, []byte{0x90})), "canonical"},
		"a takeover without a word":     {rows(frame(t, frameTakeover, &TakeoverRow{Index: 1})), "without a history ID"},
		"a takeover twice":              {rows(frame(t, frameTakeover, &TakeoverRow{Index: 1, Word: 1}), frame(t, frameTakeover, &TakeoverRow{Index: 1, Word: 2})), "out of order"},
		"a process behind sessions":     {rows(client(sessionA, 0), process("p")), "type 3 after one of type 6"},
	}
	hash := r.hash()
	for name, c := range damaged {
		if err := VerifySnapshot(bytes.NewReader(c.file)); err == nil || !strings.Contains(err.Error(), c.reason) {
			t.Errorf("%s: verified with %v, want %q", name, err, c.reason)
		}
		spoilt[name] = c
	}
	for name, c := range spoilt {
		if err := r.m.Restore(bytes.NewReader(c.file)); err == nil || !strings.Contains(err.Error(), c.reason) {
			t.Errorf("%s: %v, want %q", name, err, c.reason)
		}
	}
	want(t, "hash", r.hash(), hash)
}

// TestVerifyFindsEveryFlippedBit flips each byte. A flip that changes none of
// the frames, as in a hint of the compression, may pass.
func TestVerifyFindsEveryFlippedBit(t *testing.T) {
	r := goldenState(t)
	good, hash := write(t, r.m.Snapshot()), r.hash()
	found := 0
	for at := range good {
		spoilt := patch(good, at, good[at]^0x10)
		if VerifySnapshot(bytes.NewReader(spoilt)) != nil {
			found++
		} else if hashOfSnapshot(t, restored(t, spoilt).Snapshot()) != hash {
			t.Fatalf("byte %d: verified, but another state", at)
		}
	}
	if found < len(good)*9/10 {
		t.Errorf("only %d of %d flipped bytes were found", found, len(good))
	}
}

func TestVerifyFindsEveryCut(t *testing.T) {
	good := write(t, goldenState(t).m.Snapshot())
	for size := range good {
		if VerifySnapshot(bytes.NewReader(good[:size])) == nil {
			t.Fatalf("cut to %d of %d bytes: no error", size, len(good))
		}
	}
	if VerifySnapshot(bytes.NewReader(append(bytes.Clone(good), 0))) == nil {
		t.Error("a byte more: no error")
	}
}

// TestVerifyHoldsOneFrameAtATime verifies far more than it may allocate.
func TestVerifyHoldsOneFrameAtATime(t *testing.T) {
	slowtest.Mark(t)
	const frameBytes, frameCount = 1 << 20, 256
	large := frame(t, frameEvent, &event{ProcessEvent: registry.ProcessEvent{Payload: make([]byte, frameBytes)}})
	file := sealed(t, append([][]byte{frame(t, framePosition, &Position{Format: firstFormat})}, slices.Repeat([][]byte{large}, frameCount)...)...)
	used := allocated(func() {
		// A file is only a reader; a buffer in memory would be decoded at once.
		if err := VerifySnapshot(struct{ io.Reader }{bytes.NewReader(file)}); err != nil {
			t.Fatal(err)
		}
	})
	if used > frameBytes*frameCount/4 {
		t.Errorf("%d MiB were allocated to verify %d MiB", used>>20, frameBytes*frameCount>>20)
	}
}

// FuzzReadSnapshot is of the frames in a snapshot: no bytes make it panic, and what
// restores is written as it was. With the compression around them it would try ten
// in a minute.
func FuzzReadSnapshot(f *testing.F) {
	for _, r := range []*rig{goldenLaterState(f), goldenPermitState(f)} {
		frames := framesOf(f, write(f, r.m.Snapshot()))
		f.Add(frames[:len(frames)-frameHeaderBytes-endFrameBytes])
	}
	f.Add(append(frame(f, framePosition, &Position{Format: firstFormat}), 3, 0xff, 0xff, 0xff, 0))
	f.Fuzz(func(t *testing.T, frames []byte) {
		if whole, ok := split(frames); ok {
			frames = ended(whole...)
		}
		l := &stateLoader{state: newState(), helper: inTurn{}, opened: newPermitQueues().opened}
		if errors.Join(l.readFrames(bytes.NewReader(frames), l.load), l.finish(), l.finishPermits()) != nil {
			return
		}
		var again bytes.Buffer
		if err := (&Snapshot{frozen: l.state.freeze()}).writeFrames(bufio.NewWriter(&again)); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(again.Bytes(), frames) {
			t.Fatalf("%q\nis written again as\n%q", frames, again.Bytes())
		}
	})
}

// split takes frames apart, if they are whole.
func split(rest []byte) (frames [][]byte, ok bool) {
	for len(rest) >= frameHeaderBytes {
		length := frameHeaderBytes + int(binary.BigEndian.Uint32(rest[1:]))
		if length > len(rest) {
			break
		}
		frames, rest = append(frames, rest[:length]), rest[length:]
	}
	return frames, len(rest) == 0
}

// TestNeighboursInASnapshotStayApart: a row takes nothing from the row before that it did not have itself.
func TestNeighboursInASnapshotStayApart(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random, r := rand.New(rand.NewPCG(seed, 0)), newRig(t)
	r.fill(3*processesInTask+1, func(i int, p *process) {
		own := p.Registration()
		own.EventTypes = nil
		for _, change := range []func(){
			func() { own.Input.Metadata, own.Input.Payload = nil, registry.JSON(`1`) },
			func() { own.Identity.Definition = registry.JSON{'1' + byte(i%2)} },
			func() { own.Identity.Label = new("") },
			func() { own.Policy.Backoff.FirstMs = 1 },
			func() { own.Policy.Priority = 1 },
			func() { own.Policy.Labels = []registry.Label{{Key: "k"}} },
			func() { own.EventTypes = []registry.ProcessEventType{{Name: "e"}} },
			func() { p.setRuns(registry.ProcessRuns{Attempts: 1}) },
		} {
			if random.IntN(3) == 0 {
				change()
			}
		}
		r.m.state.register(p, own, "")
	})
	file, restored := write(t, r.m.Snapshot()), NewMachine()
	if err := restored.RestoreWith(bytes.NewReader(file), new(sync.WaitGroup)); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(write(t, restored.Snapshot()), file) {
		t.Error("the restored state is another one")
	}
	want(t, "ready processes", restored.state.lines.ofKinds().ready, r.m.state.lines.ofKinds().ready)
}
