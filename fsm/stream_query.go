package fsm

import (
	"cmp"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The bounds of one page of a stream.
const (
	maxStreamPageBytes  = 256 << 10
	maxStreamPageChunks = 1000
)

// streamCursor is the position after a byte. fencing is the token under which that byte was written, so
// a cursor from a history that was lost matches no later text.
type streamCursor struct{ life, offset, fencing uint64 }

func (c streamCursor) String() string {
	text := append(strconv.AppendUint(make([]byte, 0, 48), c.life, 10), '.')
	text = append(strconv.AppendUint(text, c.offset, 10), '.')
	return string(strconv.AppendUint(text, c.fencing, 10))
}

func parseStreamCursor(text string) (c streamCursor, err error) {
	rest := text
	for _, number := range []*uint64{&c.life, &c.offset, &c.fencing} {
		var digits string
		digits, rest, _ = strings.Cut(rest, ".")
		*number, _ = strconv.ParseUint(digits, 10, 64) // the comparison below detects errors
	}
	if text != "" && (c.life == 0 || c.String() != text) {
		err = registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "cursor"},
			"%q is not a stream cursor: pass one that a read has returned, or none", rules.CutText(text, 64))
	}
	return c, err
}

// ReadStream returns the next page of a stream without blocking. It checks the query's token at nowMs,
// or else that the caller may read the process. See spec 10.2.
func (v View) ReadStream(caller *registry.Caller, q registry.StreamQuery, nowMs uint64) (page registry.StreamPage, err error) {
	s := v.state
	at, err := parseStreamCursor(q.Cursor)
	if err != nil {
		return page, err
	}
	row, ok := s.streams.rows.Get(&stream{ProcessID: q.ProcessID, Name: q.Stream})
	if !ok {
		row = new(stream)
	}
	if q.Token != "" {
		life := row.tokenLife(q.Token, max(nowMs, s.ClockMs))
		if life == 0 {
			return page, registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "invalid stream token: it has expired, or is for another job or stream")
		}
		// A page that has renewed its token after a continue starts over.
		if at.life != life {
			at = streamCursor{life: life}
		}
	} else if !s.mayUse(caller, q.ProcessID) {
		return page, registry.Errorf(registry.CodePermissionDenied, registry.Fields{ProcessID: q.ProcessID}, "%s is not allowed to read process `%s`", caller.Name, q.ProcessID)
	} else {
		page.Streams = s.streams.names(q.ProcessID)
	}

	present, ok := s.processes.Get(q.ProcessID)
	if !ok {
		return page, notFound(q.ProcessID)
	}
	p, first, end := s.latestOf(q.ProcessID, cmp.Or(at.life, present.life)), row.Base, row.end()
	if p == nil {
		return page, registry.Errorf(registry.CodeLifeEnded, registry.Fields{ProcessID: q.ProcessID},
			"the cursor belongs to a generation of process `%s` that is gone: read the stream from its start", q.ProcessID)
	}
	if p != present {
		end = row.EarlierEnd
	}
	resumes := at.life != 0 && at.String() == q.Cursor
	gap := q.Cursor != "" && !(resumes && row.has(at, end))
	if !resumes || gap {
		at = streamCursor{life: p.origin(), offset: min(max(first, row.Start), end)}
		// The cursor has to stay valid when another restart moves Base.
		if at.offset > row.Start {
			at.fencing = row.Marks[row.markAt(at.offset-1)].Fencing
		}
		gap = gap || row.Start > first && end > first
	}
	page.Chunks, at = row.read(at, end)
	page.Cursor = at.String()
	if gap {
		if len(page.Chunks) == 0 {
			page.Chunks = []registry.StreamChunk{{Cursor: page.Cursor}}
		}
		page.Chunks[0].Gap = true
	}
	page.State = registry.StateRunning
	if at.offset == end {
		page.State = p.status().State
	}
	return page, nil
}

// has reports whether the text after a cursor, up to end, is retained and follows what its reader has.
func (r *stream) has(at streamCursor, end uint64) bool {
	switch {
	case at.offset > end || at.offset < min(r.Start, end):
		return false
	case at.offset <= r.Start || at.offset == r.Base && at.fencing == 0:
		return true
	}
	return r.Marks[r.markAt(at.offset-1)].Fencing == at.fencing && (at.offset == r.end() || utf8.RuneStart(r.Text[at.offset-r.Start]))
}

// markAt returns the index of the mark that covers a retained byte.
func (r *stream) markAt(offset uint64) int {
	return sort.Search(len(r.Marks), func(i int) bool { return r.Marks[i].Offset > offset }) - 1
}

// read returns one page of the text between a cursor and end, and the cursor after it.
func (r *stream) read(at streamCursor, end uint64) (chunks []registry.StreamChunk, _ streamCursor) {
	if at.offset < end && end-at.offset > maxStreamPageBytes {
		for end = at.offset + maxStreamPageBytes; !utf8.RuneStart(r.Text[end-r.Start]); {
			end--
		}
	}
	for i := r.markAt(at.offset); at.offset < end && len(chunks) < maxStreamPageChunks; i++ {
		m, from := &r.Marks[i], at.offset
		at.offset, at.fencing = min(r.markEnd(i), end), m.Fencing
		chunk := registry.StreamChunk{Source: m.readerSource(), Reset: m.Reset && m.Offset == from, Cursor: at.String()}
		if !m.Empty {
			chunk.Text = string(r.Text[from-r.Start : at.offset-r.Start])
		}
		chunks = append(chunks, chunk)
	}
	return chunks, at
}
