package model

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// Stream is an output stream, without its size limit. See spec 10.
type Stream struct {
	// Pieces has all that was ever written. The first Dropped of them can no longer be read.
	Pieces  []Piece
	Dropped int
	// Base is where the readers of the current generation begin, and EarlierEnd where those of the
	// previous one stop.
	Base, EarlierEnd int
	// Begun is where the stream ended when the job last continued as new. See spec 15.1.
	Begun int
	// Tail is where the text after the last recorded call begins.
	Tail int
	// Fencing and Sequence identify the latest write.
	Fencing, Sequence uint64
	Tokens            []StreamToken
}

// Piece is one text of a write, or a reset without text.
type Piece struct {
	Source, Text string
	Reset        bool
	Fencing      uint64
	// Begun is that of the stream. Readers tell the sources of generations apart by it.
	Begun int
}

// StreamToken allows reading a stream of one generation.
type StreamToken struct {
	Secret            string
	Life, ExpiresAtMs uint64
}

// editStream changes a copy of a stream, because clones of the state share the map and the lists.
func (p *Process) editStream(name string, edit func(*Stream)) {
	stream := p.Streams[name]
	stream.Pieces, stream.Tokens = slices.Clip(stream.Pieces), slices.Clip(stream.Tokens)
	edit(&stream)
	streams := map[string]Stream{}
	maps.Copy(streams, p.Streams)
	streams[name] = stream
	p.Streams = streams
}

// floor is where the text begins that the current generation can replace.
func (st *Stream) floor() int { return max(st.Base, st.Begun) }

// latest returns the latest piece of a source that the current generation's readers still get.
func (st *Stream) latest(source string) (Piece, bool) {
	for _, piece := range slices.Backward(st.Pieces[max(st.floor(), st.Dropped):]) {
		if piece.Source == source {
			return piece, true
		}
	}
	return Piece{}, false
}

// mayHoldText reports whether a reader may show text of a source that no reset has ended.
func (st *Stream) mayHoldText(source string) bool {
	if piece, ok := st.latest(source); ok {
		return piece.Text != ""
	}
	return st.Dropped > st.floor()
}

// WriteStreams models spec 10.1. Discard is set by a leader whose state is nearly full.
type WriteStreams struct {
	Writes  []registry.StreamWrite
	Discard bool
}

func (op WriteStreams) step(s *State) (a Answer) {
	for _, w := range op.Writes {
		a.Ends = append(a.Ends, s.withFence(w.ProcessID, &w.Fence, true, func(p *Process) Answer {
			if p.State != registry.StateRunning {
				return p.refuseTerminal()
			}
			op.write(p, w)
			return Answer{}
		}).Code)
	}
	return a
}

func (op WriteStreams) write(p *Process, w registry.StreamWrite) {
	before := p.Streams
	for _, text := range w.Texts {
		if old := before[text.Stream]; old.Fencing == w.Fence.FencingToken && old.Sequence >= w.Sequence {
			continue
		}
		p.editStream(text.Stream, func(st *Stream) {
			st.Fencing, st.Sequence = w.Fence.FencingToken, w.Sequence
			st.Pieces = append(st.Pieces, Piece{text.Source, text.Text, text.First && st.mayHoldText(text.Source), st.Fencing, st.Begun})
			if op.Discard {
				st.Dropped = len(st.Pieces)
			}
		})
	}
}

// withdrawText adds the resets that a new journal entry causes. See spec 10.1.
func (p *Process) withdrawText(e registry.ProcessEvent) {
	var entry struct{ Kind string }
	if p.State != registry.StateRunning || e.EventType != "work.step" || json.Unmarshal(e.Payload, &entry) != nil {
		return
	}
	key := outcomeKey.FindStringSubmatch(e.ReplayKey)
	if entry.Kind == "retry" {
		key = retryKey.FindStringSubmatch(e.ReplayKey)
	}
	if key == nil {
		return
	}
	for name := range p.Streams {
		p.editStream(name, func(st *Stream) {
			if piece, ok := st.latest(key[1]); ok && piece.Text != "" && (entry.Kind == "retry" || piece.Fencing != p.Lease.Fencing) {
				st.Pieces = append(st.Pieces, Piece{Source: key[1], Reset: true, Fencing: p.Lease.Fencing, Begun: st.Begun})
			}
		})
	}
}

var handlerSource = regexp.MustCompile(`^/\d+(@\d+)?$`)

// withdrawTails adds the resets for the text of failed attempts that a new event causes. See spec 10.1.
func (p *Process) withdrawTails(e registry.ProcessEvent) {
	recordsCall := e.EventType == "work.step" && !strings.HasPrefix(e.ReplayKey, "work.note:")
	succeeds := e.Semantics.Terminal != nil && e.Semantics.Terminal.State == registry.StateCompleted
	if p.State == registry.StateRunning && (recordsCall || succeeds) {
		p.endTails()
	}
}

func (p *Process) endTails() {
	valid := map[uint64]bool{}
	for _, past := range p.Runs.PastLeases {
		valid[past.FencingToken] = past.Code == ""
	}
	valid[p.Lease.Fencing] = true
	for name := range p.Streams {
		p.editStream(name, func(st *Stream) {
			for _, piece := range slices.Backward(st.withdrawableTail(p.Lease.Fencing)) {
				if last, _ := st.latest(piece.Source); handlerSource.MatchString(last.Source) && last.Text != "" && !valid[last.Fencing] {
					st.Pieces = append(st.Pieces, Piece{Source: last.Source, Reset: true, Fencing: p.Lease.Fencing, Begun: st.Begun})
				}
			}
			st.Tail = len(st.Pieces)
		})
	}
}

// withdrawableTail returns the tail, unless an earlier lease may have replaced older text in it.
func (st *Stream) withdrawableTail(fencing uint64) []Piece {
	if st.Dropped > st.floor() {
		return nil
	}
	begin := max(st.Tail, st.floor())
	older := Stream{Pieces: st.Pieces[st.floor():begin]}
	for _, piece := range st.Pieces[begin:] {
		if last, _ := older.latest(piece.Source); last.Text != "" && piece.Fencing != fencing && handlerSource.MatchString(piece.Source) {
			return nil
		}
	}
	return st.Pieces[begin:]
}

// inheritStreams carries the streams into the next generation. See spec 10.1.
func (p *Process) inheritStreams(old *Process, restart bool) {
	p.Streams = old.Streams
	for name := range old.Streams {
		p.editStream(name, func(st *Stream) {
			st.EarlierEnd = len(st.Pieces)
			if restart {
				st.Base = len(st.Pieces)
			}
		})
	}
}

// ExpireStreams drops the text of the processes that finished before a time. See spec 10.1.
type ExpireStreams struct{ BeforeMs uint64 }

func (op ExpireStreams) step(s *State) Answer {
	for _, p := range s.Processes {
		if p.State == registry.StateRunning || p.recordAnswer().Record.EndedAtMs >= op.BeforeMs {
			continue
		}
		for name := range p.Streams {
			p.editStream(name, func(st *Stream) { st.Dropped = len(st.Pieces) })
		}
	}
	return Answer{}
}

// CreateStreamToken models spec 10.3. Secret is the one that the implementation chose.
type CreateStreamToken struct {
	ProcessID, Stream, Secret string
	TTLMs                     uint64
}

func (op CreateStreamToken) step(s *State) Answer {
	return s.withProcess(op.ProcessID, func(p *Process) Answer {
		p.editStream(op.Stream, func(st *Stream) {
			st.Tokens = append(st.Tokens, StreamToken{op.Secret, p.origin(), s.ClockMs + op.TTLMs})
		})
		return Answer{}
	})
}

// StreamCursor is the position of a reader, whose text the implementation chooses. The zero value
// is that of a new reader.
type StreamCursor struct {
	Life   uint64
	Pieces int
}

// StreamPage is all that a reader has yet to read.
type StreamPage struct {
	Gap    bool
	Pieces []Piece
	Next   StreamCursor
	State  registry.ProcessState
}

// ReadStream models spec 10.2, without waiting. secret is a stream token, or empty.
func (s *State) ReadStream(id, name string, from StreamCursor, secret string) (StreamPage, registry.Code) {
	current := s.Processes[id]
	var st Stream
	if current != nil {
		st = current.Streams[name]
	}
	life := from.Life
	if secret != "" {
		i := slices.IndexFunc(st.Tokens, func(t StreamToken) bool { return t.Secret == secret && s.ClockMs < t.ExpiresAtMs })
		if i < 0 {
			return StreamPage{}, registry.CodeUnauthenticated
		}
		life = st.Tokens[i].Life
	}
	p, end := current, len(st.Pieces)
	switch {
	case current == nil:
		return StreamPage{}, registry.CodeNotFound
	case life == 0 || current.Succeeds(life):
	case current.Earlier.Succeeds(life):
		p, end = current.Earlier, st.EarlierEnd
	default:
		return StreamPage{}, registry.CodeLifeEnded
	}
	page, start := StreamPage{Next: StreamCursor{p.origin(), end}, State: p.State}, from.Pieces
	if from.Life != p.origin() || start < min(st.Dropped, end) {
		start = min(max(st.Base, st.Dropped), end)
		page.Gap = from != StreamCursor{} || start > st.Base
	}
	page.Pieces = st.Pieces[start:end]
	return page, 0
}
