package fsm

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/registry"
)

// streamRig has one job, "p", that is leased.
type streamRig struct {
	*rig
	fence    registry.Fence
	sequence uint64
}

func newStreamRig(t testing.TB) *streamRig {
	r := &streamRig{rig: newRig(t)}
	r.must(&RaiseFormat{Format: 3})
	r.submit("agent", "p")
	r.lease()
	return r
}

// lease starts another attempt.
func (r *streamRig) lease() {
	r.do(release("p", r.fence.LeaseToken))
	r.fence, r.sequence = *r.must(claim("p", 60_000, "t")).Lease.Fence(), 0
}

func (r *streamRig) next(texts ...registry.StreamText) *WriteStreams {
	r.sequence++
	return &WriteStreams{Writes: []registry.StreamWrite{{ProcessID: "p", Fence: r.fence, Sequence: r.sequence, Texts: texts}}}
}

func (r *streamRig) write(texts ...registry.StreamText) {
	r.Helper()
	if rejected := r.must(r.next(texts...)).RefusedEnds; rejected != nil {
		r.Fatal(rejected[0].Refusal)
	}
}

func begins(source, text string) registry.StreamText {
	return registry.StreamText{Stream: "out", Source: source, First: true, Text: text}
}

func adds(source, text string) registry.StreamText {
	return registry.StreamText{Stream: "out", Source: source, Text: text}
}

func (r *rig) readStream(q registry.StreamQuery) (page registry.StreamPage, err error) {
	q.ProcessID = "p"
	r.m.Read(func(v View) { page, err = v.ReadStream(nil, q, 0) })
	return page, err
}

// reads checks a page, in which a gap is "…" and a reset "!", and returns its cursor.
func (r *rig) reads(cursor, expected string) string {
	r.Helper()
	page, err := r.readStream(registry.StreamQuery{Stream: "out", Cursor: cursor})
	if err != nil {
		r.Fatal(err)
	}
	var got string
	for _, c := range page.Chunks {
		got += fmt.Sprintf("%s%s%s:%s ", strings.Repeat("…", one(c.Gap)), strings.Repeat("!", one(c.Reset)), c.Source, c.Text)
	}
	want(r, "the page", got+page.State.String(), expected)
	return page.Cursor
}

func outcomeOf(source string, retried bool) *AppendEvent {
	body := note("p", "1", "")
	body.Obsolete = &ObsoleteText{Source: source, Retried: retried}
	return body
}

var canceled = registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}

func TestAStreamMergesItsWritesAndCreatesNoRevision(t *testing.T) {
	r := newStreamRig(t)
	start, revision := r.reads("", "running"), r.position().Revision
	r.write(begins("a", "He"), registry.StreamText{Stream: "log", Source: "a", Text: "x"}, adds("a", "l"))
	cursor := r.reads(start, "a:Hel running")
	repeated := r.next(adds("a", "lo"), begins("b", "!"))
	entry := r.entry(r.term, r.term, Command{Body: repeated}, Command{Body: repeated})
	r.reads("", "a:Hello b:! running")
	cursor = r.reads(cursor, "a:lo b:! running")
	want(t, "the revision", r.position().Revision, revision)
	want(t, "the readers to wake", slices.Contains(entry.Streamed, "p"), true)

	r.must(completion("p", canceled))
	r.reads(cursor, "cancelled")
	want(t, "a write after the end", r.must(r.next(adds("b", "late"))).RefusedEnds[0].Refusal.Code, registry.CodeTerminal)
}

// Covers G18.
func TestASupersededOwnerAddsNoText(t *testing.T) {
	r := newStreamRig(t)
	stale := r.next(begins("a", "stale"))
	r.lease()
	r.write(begins("a", "fresh"))
	want(t, "the rejection", r.must(stale).RefusedEnds[0].Refusal.Code, registry.CodeFenced)
	r.reads("", "a:fresh running")
}

func TestAnotherRunOfAStepResetsItsText(t *testing.T) {
	r := newStreamRig(t)
	r.write(begins("a", "one"), begins("b", "kept"))
	r.must(outcomeOf("b", false))
	r.must(outcomeOf("a", true))
	r.write(begins("a", "two"))
	cursor := r.reads("", "a:one b:kept !a: a:two running")
	r.lease()
	r.write(begins("a", "three"), begins("c", "crashed"))
	r.must(outcomeOf("a", false))
	r.lease()

	// A rejected batch takes its reset back.
	batch, _ := NewBatch([]Command{{Body: outcomeOf("c", false)}, {Body: note("nobody", "1", "")}})
	r.refused(r.do(batch), registry.CodeBatchRefused)
	cursor = r.reads(cursor, "!a:three c:crashed running")
	r.must(outcomeOf("c", false))
	r.reads(cursor, "!c: running")
}

func TestWriteStreams_ResetsTextAtTheSamePlace(t *testing.T) {
	// Go numbers by named calls. The SDKs also count awaits, and those of 0.3.0 do not send the count.
	for name, c := range map[string]struct {
		format         uint32
		earlier        []string
		source, resets string
	}{
		"Go after an SDK":                 {4, []string{"/2@1", "/3@2", "/4@2"}, "/2", "!/4@2: !/3@2: /2:new"},
		"an SDK after Go":                 {4, []string{"/2", "/3"}, "/2@3", "!/3: /2@3:new"},
		"an SDK after another":            {4, []string{"/3@1", "/4@2"}, "/3@2", "!/4@2: /3@2:new"},
		"the same source":                 {4, []string{"/3@2", "/4@2"}, "/3@2", "!/4@2: !/3@2:new"},
		"an SDK after its release":        {4, []string{"/2@", "/3@"}, "/3@2", "!/3: /3@2:new"},
		"a release after its successor":   {4, []string{"/2@1", "/3@2"}, "/3@", "!/3@2: /3:new"},
		"an SDK after an upgrade":         {3, []string{"/2", "/3"}, "/3@2", "!/3: /3@2:new"},
		"a release after an upgrade":      {3, []string{"/2", "/3"}, "/3@", "!/3:new"},
		"steps and goroutines":            {4, []string{"2", "a@2", "/a/2", "/5@b"}, "/3@2", "/3@2:new"},
		"a step with a name like a place": {4, []string{"/2", "a@1"}, "a@2", "a@2:new"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newStreamRig(t)
			r.must(&RaiseFormat{Format: c.format})
			for _, source := range c.earlier {
				r.write(begins(source, "old"))
			}
			page, _ := r.readStream(registry.StreamQuery{Stream: "out"})
			r.must(&RaiseFormat{Format: 4})
			r.lease()
			r.write(begins(c.source, "n"), adds(c.source, "ew"))
			r.reads(page.Cursor, c.resets+" running")
		})
	}
}

func TestWriteStreams_KeepsTheSourcesOfOneLeaseApart(t *testing.T) {
	r := newStreamRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.write(begins("/3@2", "a"), begins("/4@2", "b"))
	r.reads("", "/3@2:a /4@2:b running")
}

func TestWriteStreams_Format3ComparesNoPlaces(t *testing.T) {
	r := newStreamRig(t)
	r.write(begins("/3@2", "a"))
	r.lease()
	r.write(begins("/2", "b"), begins("/3@", "c"))
	r.reads("", "/3@2:a /2:b /3@:c running")
}

func TestAJobHasALimitedNumberOfStreams(t *testing.T) {
	r := newStreamRig(t)
	for i := range registry.MaxStreamsPerProcess {
		r.must(&CreateStreamToken{ProcessID: "p", Stream: fmt.Sprint("unused", i), TTLMs: 1})
	}
	r.refused(r.do(&CreateStreamToken{ProcessID: "p", Stream: "one more", TTLMs: 1}), registry.CodeTooLarge)
	var texts []registry.StreamText
	for i := range registry.MaxStreamsPerProcess - 1 {
		texts = append(texts, registry.StreamText{Stream: fmt.Sprint(i), Source: "a", Text: "x"})
	}
	r.write(append(texts, begins("a", "fits"))...)
	rejected := r.must(r.next(registry.StreamText{Stream: "one more", Source: "a", Text: "x"}, adds("a", " still"))).RefusedEnds
	want(t, "the rejection", rejected[0].Refusal.Code, registry.CodeTooLarge)
	r.reads("", "a:fits still running")
}

func TestStreamsOfAFinishedJobExpireAndGoWithIt(t *testing.T) {
	r := newStreamRig(t)
	r.write(begins("a", "text"))
	whole := r.reads("", "a:text running")
	r.must(&ExpireStreams{BeforeMs: never})
	r.must(completion("p", canceled))
	r.must(&ExpireStreams{BeforeMs: r.position().ClockMs})
	r.reads("", "a:text cancelled")
	for _, r := range []*rig{r.replica(), r.rig} {
		r.must(&ExpireStreams{BeforeMs: never})
		r.reads(r.reads("", "…: cancelled"), "cancelled")
		r.reads(whole, "cancelled")
	}
	r.prune(never)
	want(t, "the bytes of streams", r.m.state.streams.bytes, 0)
	r.submit("agent", "p")
	_, err := r.readStream(registry.StreamQuery{Stream: "out", Cursor: whole})
	wantCode(t, "a cursor of a deleted job", err, registry.CodeLifeEnded)
}

func TestStreamsInTheNextGeneration(t *testing.T) {
	for expected, next := range map[string]NextLife{
		"a:kept b:failed !b:again running": {},
		"…!b:again running":                {Discards: true},
		"b:again running":                  {Restart: true},
	} {
		r := newStreamRig(t)
		r.write(begins("a", "kept"), begins("b", "failed"))
		cursor := r.reads("", "a:kept b:failed running")
		r.must(release("p", "t"))
		next.ProcessID = "p"
		r.continued(next)
		r.lease()
		r.write(begins("b", "again"))
		r.must(&ExpireStreams{BeforeMs: never})
		r.reads(r.reads("", expected), "running")
		r.reads(cursor, "cancelled")
	}
}

func TestReadStream_CursorSurvivesRestart(t *testing.T) {
	r := newStreamRig(t)
	restart := func(text string) {
		r.write(begins("a", text))
		r.must(release("p", "t"))
		r.continued(NextLife{ProcessID: "p", Restart: true})
		r.lease()
	}
	restart("first")
	cursor := r.reads("", "running")
	restart("second")
	r.reads(cursor, "a:second cancelled")
}

func TestACursorFromALostHistoryGetsAGap(t *testing.T) {
	r := newStreamRig(t)
	r.write(begins("a", "12"))
	restored := &streamRig{rig: r.replica(), fence: r.fence}
	r.write(adds("a", "34"))
	cursor := r.reads("", "a:1234 running")
	restored.reads(cursor, "…a:12 running")
	restored.lease()
	restored.write(begins("b", "5678"))
	restored.reads(cursor, "…a:12 b:5678 running")
	for _, invalid := range []string{"x", "1.2", "0.0.0", "1.2.3.4", "01.2.3"} {
		_, err := r.readStream(registry.StreamQuery{Stream: "out", Cursor: invalid})
		wantCode(t, invalid, err, registry.CodeInvalidArgument)
	}
}

func TestAStreamTokenReadsOneStreamOfOneGenerationForAWhile(t *testing.T) {
	r := newStreamRig(t)
	r.write(begins("a", "first"), registry.StreamText{Stream: "log", Source: "a", Text: "secret"})
	r.must(&CreateStreamToken{ProcessID: "p", Stream: "out", Hash: sha256.Sum256([]byte("secret")), TTLMs: 5000})
	r.must(release("p", "t"))
	r.continued(NextLife{ProcessID: "p"})
	r.lease()
	r.write(begins("b", "second"))
	present := r.reads("", "a:first b:second running")
	for _, cursor := range []string{"", present} {
		page, err := r.replica().readStream(registry.StreamQuery{Stream: "out", Token: "secret", Cursor: cursor})
		if err != nil || len(page.Chunks) != 1 || page.Chunks[0].Text != "first" || page.State != registry.StateCancelled || page.Streams != nil {
			t.Errorf("with the cursor %q, the token reads %+v, %v", cursor, page, err)
		}
	}
	for _, q := range []registry.StreamQuery{{Stream: "log", Token: "secret"}, {Stream: "out", Token: "guess"}} {
		_, err := r.readStream(q)
		wantCode(t, "another stream or token", err, registry.CodeUnauthenticated)
	}
	r.tick(5000)
	_, err := r.readStream(registry.StreamQuery{Stream: "out", Token: "secret"})
	wantCode(t, "an expired token", err, registry.CodeUnauthenticated)
}

// TestReadersOfAStreamAgreeWithItsWriters has readers of all speeds follow a stream through resets, the
// cap, discarded writes and snapshots. Each must end up with the text of every source's latest run, or
// with a suffix of it if it was told of a gap.
// Covers G18.
func TestReadersOfAStreamAgreeWithItsWriters(t *testing.T) {
	type reader struct {
		cursor string
		texts  map[string]string
		gap    bool
	}
	rapid.Check(t, func(rt *rapid.T) {
		r, latest, started := newStreamRig(t), map[string]string{}, map[string]bool{}
		readers := []*reader{{texts: map[string]string{}}, {texts: map[string]string{}}}
		read := func(reader *reader) (more bool) {
			page, err := r.readStream(registry.StreamQuery{Stream: "out", Cursor: reader.cursor})
			if err != nil {
				rt.Fatal(err)
			}
			for _, c := range page.Chunks {
				if c.Gap {
					reader.texts, reader.gap = map[string]string{}, true
				}
				if c.Reset {
					delete(reader.texts, c.Source)
				}
				reader.texts[c.Source] += c.Text
				if !utf8.ValidString(c.Text) {
					rt.Fatalf("a chunk splits a character")
				}
			}
			reader.cursor = page.Cursor
			return len(page.Chunks) > 0
		}
		source, runs := rapid.SampledFrom([]string{"a", "b", "c"}), 0
		for range rapid.IntRange(1, 25).Draw(rt, "steps") {
			switch s := source.Draw(rt, "source"); rapid.IntRange(0, 11).Draw(rt, "action") {
			default:
				runs++
				text := strings.Repeat(fmt.Sprint("é€", runs), rapid.SampledFrom([]int{1, 3, 30_000}).Draw(rt, "size"))
				body := r.next(registry.StreamText{Stream: "out", Source: s, First: !started[s], Text: text})
				body.Discard = rapid.IntRange(0, 20).Draw(rt, "discard") == 20
				if !started[s] {
					latest[s] = ""
				}
				latest[s], started[s] = latest[s]+text, true
				r.must(body)
				r.must(body)
			case 0:
				r.lease()
				clear(started)
			case 1:
				started[s] = false
			case 2, 3:
				read(readers[rapid.IntRange(0, 1).Draw(rt, "reader")])
			case 4:
				replica := r.replica()
				want(t, "the hash of a replica", replica.hash(), r.hash())
				want(t, "its bytes", replica.m.state.streams.bytes, r.m.state.streams.bytes)
				r.rig = replica
			}
			if bytes := r.m.state.streams.bytes; bytes > registry.MaxStreamBytes*5/4 {
				rt.Fatalf("the stream takes %d bytes", bytes)
			}
		}
		for i, reader := range readers {
			for read(reader) {
			}
			for s, text := range latest {
				if got := reader.texts[s]; got != text && !(reader.gap && strings.HasSuffix(text, got)) {
					rt.Fatalf("reader %d has %d bytes of source %s, %.20q, want %d, %.20q", i, len(got), s, got, len(text), text)
				}
			}
		}
	})
}

func FuzzStreamCursor(f *testing.F) {
	r := newStreamRig(f)
	r.write(begins("a", "é€"), begins("b", "😀"))
	r.must(outcomeOf("a", true))
	for offset := range 12 {
		f.Add(streamCursor{r.m.Process("p").Life, uint64(offset), r.fence.FencingToken}.String())
	}
	f.Fuzz(func(t *testing.T, cursor string) {
		page, _ := r.readStream(registry.StreamQuery{Stream: "out", Cursor: cursor})
		for _, chunk := range page.Chunks {
			if !utf8.ValidString(chunk.Text) || strings.Contains(chunk.Text, "\x00") {
				t.Errorf("the cursor %q reads %q", cursor, chunk.Text)
			}
		}
	})
}
