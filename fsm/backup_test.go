package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/compress/zstd"
)

func backupOf(t *testing.T, r *rig, readsFormat uint32) []byte {
	t.Helper()
	var file bytes.Buffer
	if err := r.m.Snapshot().WriteBackup(&file, readsFormat); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func headerFormat(file []byte) uint32 { return binary.BigEndian.Uint32(file[len(snapshotMagic):]) }

func TestABackupIsWrappedOnlyForCallersThatCannotReadIt(t *testing.T) {
	r := goldenLaterState(t)
	if !bytes.Equal(backupOf(t, r, 0), write(t, r.m.Snapshot())) {
		t.Error("a backup of format 2 is not the snapshot")
	}
	r.must(&RaiseFormat{Format: 3})
	if !bytes.Equal(backupOf(t, r, 3), write(t, r.m.Snapshot())) {
		t.Error("a caller that reads format 3 does not get the snapshot")
	}
	// Random text does not compress, so the snapshot takes several frames of the wrapper.
	text, random := make([]byte, 3*wrappedPartBytes), rand.New(rand.NewPCG(1, 2))
	for i := range text {
		text[i] = 'a' + byte(random.IntN(26))
	}
	r.submit("mail", "large")
	r.must(note("large", `"`+string(text)+`"`, ""))
	for _, readsFormat := range []uint32{0, 2} {
		file := backupOf(t, r, readsFormat)
		want(t, "format in the header", headerFormat(file), firstFormat)
		want(t, "hash of the restored state", hashOfSnapshot(t, restored(t, file).Snapshot()), r.hash())
	}
}

// TestAWrapperAroundANewerFormatIsVerifiedAndNotRestored is what this version does with the backup
// of a later one.
func TestAWrapperAroundANewerFormatIsVerifiedAndNotRestored(t *testing.T) {
	r := goldenLaterState(t)
	plain, err := SummarizeSnapshot(bytes.NewReader(write(t, r.m.Snapshot())))
	if err != nil {
		t.Fatal(err)
	}
	r.raise(nextFormat)
	file := backupOf(t, r, NewestFormat)
	got, err := SummarizeSnapshot(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	want(t, "format", got.Format, nextFormat)
	counts := func(s Summary) [5]uint64 { return [...]uint64{s.Revision, s.Processes, s.Events, s.Grants, s.Sessions} }
	want(t, "revision and counts", counts(got), counts(plain))
	if newer, ok := errors.AsType[*FormatError](NewMachine().Restore(bytes.NewReader(file))); !ok || newer.Version != "v9.0.0" {
		t.Errorf("the restore is rejected with %v", newer)
	}
}

func TestADamagedWrapperIsRejected(t *testing.T) {
	r := goldenLaterState(t)
	r.must(&RaiseFormat{Format: 3})
	file := backupOf(t, r, 0)
	for length := 0; length < len(file); length += 1 + (len(file)-length)/16 {
		if VerifySnapshot(bytes.NewReader(file[:length])) == nil {
			t.Fatalf("the first %d of %d bytes pass for a backup", length, len(file))
		}
	}
	// The snapshot inside is whole in each of these.
	header := file[:len(snapshotMagic)+5]
	decoder, _ := zstd.NewReader(nil)
	defer decoder.Close()
	encoder, _ := zstd.NewWriter(nil)
	frames, err := decoder.DecodeAll(file[len(header):], nil)
	if err != nil {
		t.Fatal(err)
	}
	last := len(frames) - 1
	for name, damaged := range map[string][]byte{
		"no end frame": frames[:len(frames)-frameHeaderBytes-endFrameBytes], "a wrong checksum": patch(frames, last, ^frames[last]),
	} {
		if NewMachine().Restore(bytes.NewReader(encoder.EncodeAll(damaged, bytes.Clone(header)))) == nil {
			t.Errorf("a wrapper with %s is restored", name)
		}
	}
}
