package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file stores output streams. Changing one creates no revision. See spec 10 and ADR 0039.

// stream is one output stream of a process. It is immutable, but its versions share the arrays behind
// Text and Marks, which is safe because they only lose their start or gain an end.
type stream struct {
	ProcessID string `codec:"1,omitempty"`
	Name      string `codec:"2,omitempty"`
	// Start is the offset of the first byte that is retained.
	Start uint64 `codec:"3,omitempty"`
	Text  []byte `codec:"4,omitempty"`
	// Marks cover Text. The first may begin before Start.
	Marks []streamMark `codec:"5,omitempty"`
	// Fencing and Sequence identify the latest write.
	Fencing  uint64 `codec:"6,omitempty"`
	Sequence uint64 `codec:"7,omitempty"`
	// Base is where the current generation's readers begin, and EarlierEnd where those of the previous
	// generation stop.
	Base       uint64        `codec:"8,omitempty"`
	EarlierEnd uint64        `codec:"9,omitempty"`
	Tokens     []streamToken `codec:"10,omitempty"`
	// Tail is 1 plus the offset at which the stream ended when the job last recorded a call. It is 0 if
	// that is not known.
	Tail uint64 `codec:"11,omitempty,format=4"`
	// Begun is the offset at which the stream ended when the job last continued as new.
	Begun uint64 `codec:"12,omitempty,format=4"`
	// marksSize is the share of Marks in the stream's cap.
	marksSize int
}

// streamMark is where the text of one run of a source begins or resumes.
type streamMark struct {
	Offset  uint64 `codec:"1,omitempty"`
	Source  string `codec:"2,omitempty"`
	Fencing uint64 `codec:"3,omitempty"`
	Reset   bool   `codec:"4,omitempty"`
	// Empty marks a reset without text. It covers one byte all the same, so that it has a cursor.
	Empty bool `codec:"5,omitempty"`
	// Begun is that of the stream when the text was written.
	Begun uint64 `codec:"7,omitempty,format=4"`
	// Calls is the number of named calls before a handler's own text, or 0 if that is not known.
	Calls uint32 `codec:"6,omitempty,format=4"`
}

// readerSource returns the source that readers see, which differs between the generations of a job that
// continues as new. No path begins with "work.".
func (m *streamMark) readerSource() string {
	if m.Begun == 0 {
		return m.Source
	}
	return "work." + strconv.FormatUint(m.Begun, 10) + "/" + m.Source
}

// size counts toward the cap, so it changes only with a format.
func (m *streamMark) size() int { return 48 + len(m.Source) }

func (r *stream) end() uint64 { return r.Start + uint64(len(r.Text)) }

func (r *stream) before(other *stream) bool {
	return cmp.Or(cmp.Compare(r.ProcessID, other.ProcessID), cmp.Compare(r.Name, other.Name)) < 0
}

// streams is the table of output streams.
type streams struct {
	rows tree[*stream]
	// expiring has the finished processes that still have text, by the time at which they finished.
	expiring tree[moment]
	bytes    int
	// written has the processes that the current entry has written to.
	written []string
	undo    *undoLog
}

func newStreams(undo *undoLog) streams {
	return streams{rows: newTree((*stream).before), expiring: newTimeline(), undo: undo}
}

func (t *streams) put(row *stream) {
	t.bytes += row.memory()
	old, replaced := t.rows.Set(row)
	if replaced {
		t.bytes -= old.memory()
	}
	if t.undo.active { // no operation of a batch creates a stream
		t.undo.note(func() { t.put(old) })
	}
}

// of returns the streams of a process in the order of their names.
func (t *streams) of(processID string) (rows []*stream) {
	if t.rows.Len() == 0 {
		return nil
	}
	concrete(t.rows).Ascend(&stream{ProcessID: processID}, func(row *stream) bool {
		if row.ProcessID == processID {
			rows = append(rows, row)
		}
		return row.ProcessID == processID
	})
	return rows
}

// edit returns a copy of a stream, or a new one.
func (t *streams) edit(p *process, name string) *stream {
	row := &stream{ProcessID: p.id, Name: name}
	if old, ok := t.rows.Get(row); ok {
		*row = *old
	}
	return row
}

// move keeps the index of expiring streams up to date with a process. Either version may be nil.
func (t *streams) move(old, p *process) {
	if t.rows.Len() == 0 {
		return
	}
	before, after := old.finishedAt(), p.finishedAt()
	if before != after && slices.ContainsFunc(t.of(either(old, p).id), func(row *stream) bool { return len(row.Text) > 0 }) {
		move(t.expiring, before, after)
	}
}

func (p *process) finishedAt() moment {
	if p == nil || !p.ended() {
		return moment{}
	}
	return moment{p.endedAtMs(), p.id}
}

func (t *streams) remove(processID string) {
	for _, row := range t.of(processID) {
		t.rows.Delete(row)
		t.bytes -= row.memory()
	}
}

// beginLife carries the streams of a process into its next generation, whose replayed steps write
// nothing again.
func (t *streams) beginLife(next NextLife) {
	for _, old := range t.of(next.ProcessID) {
		row := *old
		row.EarlierEnd = row.end()
		switch {
		case next.Restart:
			row.Base = row.end()
		case next.Discards: // some of the text is from steps that may never run again
			row.dropText()
		}
		t.put(&row)
	}
}

// beginAsNew keeps the next generation, whose steps have the same paths, from replacing earlier text.
func (t *streams) beginAsNew(processID string) {
	for _, old := range t.of(processID) {
		row := *old
		row.Begun = row.end()
		t.put(&row)
	}
}

// floor returns the offset before which no text can be replaced.
func (r *stream) floor() uint64 { return max(r.Base, r.Begun) }

// WriteStreams is the command for spec 10.1.
type WriteStreams struct {
	Writes []registry.StreamWrite `codec:"1,omitempty"`
	// Discard is set by a leader whose state is short of memory. The texts are empty, and each leaves a
	// gap in place of all that its stream holds.
	Discard bool `codec:"2,omitempty"`
}

func (*WriteStreams) Kind() Kind { return KindWriteStreams }

func (c *WriteStreams) processes() (ids []string) {
	for i := range c.Writes {
		ids = append(ids, c.Writes[i].ProcessID)
	}
	return ids
}

func (c *WriteStreams) apply(s *state, _ Command) (result Result) {
	for i := range c.Writes {
		if refusal := s.writeStreams(&c.Writes[i], c.Discard); refusal != nil {
			result.RefusedEnds = append(result.RefusedEnds, registry.RefusedEnd{Index: uint64(i), Refusal: refusal})
		}
	}
	return result
}

// writeStreams applies one write. If that names a stream too many, the others still get their text.
func (s *state) writeStreams(w *registry.StreamWrite, discard bool) (refusal *registry.Error) {
	p, ok := s.processes.Get(w.ProcessID)
	if !ok {
		return notFound(w.ProcessID)
	}
	if refusal := checkFence(Command{Fence: &w.Fence}, p, true); refusal != nil {
		return refusal
	}
	if p.ended() {
		return alreadyTerminal(p)
	}
	for i := range w.Texts {
		row := s.streams.edit(p, w.Texts[i].Stream)
		if row.Fencing == p.fencing && row.Sequence >= w.Sequence {
			continue // a repeat, or an earlier text of this write had the same stream
		}
		if row.end() == 0 && len(s.streams.names(p.id)) == registry.MaxStreamsPerProcess {
			refusal = overLimit(registry.CodeTooLarge, registry.MaxStreamsPerProcess, registry.MaxStreamsPerProcess+1, registry.Fields{ProcessID: p.id, Field: "streams"})
			continue
		}
		if row.end() == 0 && s.Format >= firstTailFormat {
			row.Tail = 1
		}
		row.Fencing, row.Sequence = p.fencing, w.Sequence
		for _, text := range w.Texts[i:] {
			if text.Stream == row.Name && !discard {
				row.append(text, s.Format)
			}
		}
		if discard {
			row.dropText()
			row.Start++
		}
		row.trim()
		s.streams.put(row)
	}
	s.streams.written = append(s.streams.written, p.id)
	return refusal
}

// names returns the streams of a process that have been written to.
func (t *streams) names(processID string) (names []string) {
	for _, row := range t.of(processID) {
		if row.end() > 0 {
			names = append(names, row.Name)
		}
	}
	return names
}

func (r *stream) append(text registry.StreamText, format uint32) {
	next := streamMark{Source: text.Source, Fencing: r.Fencing}
	if source, calls, ok := parsePlace(text.Source); ok && format >= firstPlaceFormat {
		next.Source, next.Calls = source, calls
		if text.First {
			r.resetAliases(&next)
		}
	}
	next.Offset, next.Reset = r.end(), text.First && r.mayHaveText(next.Source)
	if last := len(r.Marks) - 1; last < 0 || next.Reset || r.Marks[last].Empty || r.Marks[last].Source != next.Source || r.Marks[last].Fencing != next.Fencing {
		r.addMark(next)
	}
	r.Text = append(r.Text, text.Text...)
}

func (r *stream) addMark(m streamMark) {
	m.Begun = r.Begun
	r.Marks, r.marksSize = append(r.Marks, m), r.marksSize+m.size()
}

// addReset ends the text of a mark's source with a reset that has no text.
func (r *stream) addReset(m streamMark, fencing uint64) {
	r.addMark(streamMark{Offset: r.end(), Source: m.Source, Fencing: fencing, Reset: true, Empty: true, Calls: m.Calls})
	r.Text = append(r.Text, 0)
}

// lastMark returns the latest retained mark of a source that this generation's readers get, or nil.
func (r *stream) lastMark(source string) *streamMark {
	for i := len(r.Marks) - 1; i >= 0 && r.markEnd(i) > r.floor(); i-- {
		if r.Marks[i].Source == source {
			return &r.Marks[i]
		}
	}
	return nil
}

// mayHaveText reports whether a reader of this generation may hold text from a source.
func (r *stream) mayHaveText(source string) bool {
	if last := r.lastMark(source); last != nil {
		return !last.Empty
	}
	return r.Start > r.floor()
}

// ObsoleteText names a step whose earlier text must not stay, even if the step writes no more.
type ObsoleteText struct {
	Source string `codec:"1,omitempty"`
	// Retried makes all its text obsolete. Otherwise the step has an outcome, and only the text of an
	// earlier lease is.
	Retried bool `codec:"2,omitempty"`
}

// reset ends the obsolete text in each stream of a process with a reset.
func (t *streams) reset(p *process, obsolete *ObsoleteText) {
	for _, old := range t.of(p.id) {
		if last := old.lastMark(obsolete.Source); last != nil && !last.Empty && (obsolete.Retried || last.Fencing != p.fencing) {
			row := *old
			row.addReset(*last, p.fencing)
			row.trim()
			t.put(&row)
		}
	}
}

// HasStreams reports whether a process has an output stream.
func (m *Machine) HasStreams(id string) (has bool) {
	m.Read(func(v View) { has = len(v.state.streams.of(id)) > 0 })
	return has
}

// markEnd returns the offset at which the text of a mark ends.
func (r *stream) markEnd(i int) uint64 {
	if i+1 < len(r.Marks) {
		return r.Marks[i+1].Offset
	}
	return r.end()
}

// isConsistent reports whether the text is UTF-8, and each of its bytes has exactly one mark.
func (r *stream) isConsistent() bool {
	if len(r.Marks) == 0 {
		return len(r.Text) == 0
	}
	for i := range r.Marks {
		if r.markEnd(i) <= max(r.Marks[i].Offset, r.Start) {
			return false
		}
	}
	return r.Marks[0].Offset <= r.Start && utf8.Valid(r.Text)
}

// trim drops the oldest text until the stream is within its cap.
func (r *stream) trim() {
	for over := len(r.Text) + r.marksSize - registry.MaxStreamBytes; over > 0; over = len(r.Text) + r.marksSize - registry.MaxStreamBytes {
		first := int(r.markEnd(0) - r.Start)
		n := min(over, first)
		for n < first && !utf8.RuneStart(r.Text[n]) {
			n++
		}
		r.Text, r.Start = r.Text[n:], r.Start+uint64(n)
		if n == first {
			r.Marks, r.marksSize = r.Marks[1:], r.marksSize-r.Marks[0].size()
		}
	}
}

func (r *stream) dropText() { r.Start, r.Text, r.Marks, r.marksSize = r.end(), nil, nil, 0 }

// ExpireStreams drops the text of processes that finished before a time, the oldest first. It is one
// bounded step. The rows remain, so that a late reader is told.
type ExpireStreams struct {
	BeforeMs uint64 `codec:"1,omitempty"`
}

func (*ExpireStreams) Kind() Kind { return KindExpireStreams }

func (c *ExpireStreams) apply(s *state, _ Command) Result {
	for range maxPrunedProcesses {
		oldest, ok := s.streams.expiring.Min()
		if !ok || oldest.ms >= c.BeforeMs {
			break
		}
		s.streams.expiring.Delete(oldest)
		for _, old := range s.streams.of(oldest.id) {
			row := *old
			row.dropText()
			row.Tokens = liveTokens(row.Tokens, s.ClockMs)
			s.streams.put(&row)
		}
	}
	return Result{}
}

// HasExpiredStreams reports whether an [ExpireStreams] command would drop anything.
func (v View) HasExpiredStreams(beforeMs uint64) bool {
	oldest, ok := v.state.streams.expiring.Min()
	return ok && oldest.ms < beforeMs
}

// StreamBytes estimates the share of output streams in [View.Bytes].
func (v View) StreamBytes() uint64 { return uint64(v.state.streams.bytes) }
