package check

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// catchUpBound is how long a stream may take to catch up after the last fault. A client needs up to
// 15 s to abandon a silent connection.
const catchUpBound = 20 * time.Second

// streamed returns a violation about a stream.
func streamed(sentence Sentence, s *history.Stream, atNs int64, format string, args ...any) Violation {
	v := violated(sentence, "%s: %s", s.Describe(), fmt.Sprintf(format, args...))
	v.AtNs = atNs
	return v
}

// checkWatches checks every event stream against the events that responses prove. It does not use
// the model, which is checked against the same responses.
func checkWatches(v *view) (violations []Violation, checked, _ string) {
	if len(v.Streams) == 0 {
		return nil, "no streams", ""
	}
	for _, c := range v.Complaints {
		found := violated(NodesFollow, "%s reported an error from %s: %s", c.Client, c.Node, c.Text)
		found.AtNs = c.AtNs
		violations = append(violations, found)
	}
	proven, writes := newProven(v), newWrites(v)
	watches, events, nodes := 0, 0, make(map[string]bool)
	for _, s := range v.Streams {
		if s.Process == "" {
			continue
		}
		watches++
		events += len(s.Items)
		for _, item := range s.Items {
			nodes[item.Node] = true
		}
		w := &watch{Stream: s, proven: proven, writes: writes, life: s.Life, last: s.Sequence}
		violations = append(violations, w.judge()...)
	}
	return violations, fmt.Sprintf("%d events in %d watches through %d nodes", events, watches, len(nodes)), ""
}

// watch holds the state of checking one event stream.
type watch struct {
	*history.Stream
	proven *provenEvents
	writes *writes
	// life and last are the generation and sequence of the last event received.
	life, last uint64
}

// judge checks the events in arrival order. It stops at the first violation, because later ones
// usually follow from it.
func (w *watch) judge() []Violation {
	if found := w.resumes(); found != nil {
		return []Violation{*found}
	}
	for i := range w.Items {
		item := &w.Items[i]
		for _, judge := range []func(*history.Item) *Violation{w.begins, w.follows, w.written, w.isLog, w.isTold} {
			if found := judge(item); found != nil {
				return []Violation{*found}
			}
		}
		w.life, w.last = item.Life, item.Event.Sequence
	}
	if found := w.ended(); found != nil {
		return []Violation{*found}
	}
	return w.proven.caughtUp(w.Stream)
}

// resumes checks that a resumed stream starts at the last event of its predecessor.
func (w *watch) resumes() *Violation {
	if w.Resumes == nil {
		return nil
	}
	before := w.proven.view.Streams[*w.Resumes]
	life, last := before.Life, before.Sequence
	if n := len(before.Items); n > 0 {
		life, last = before.Items[n-1].Life, before.Items[n-1].Event.Sequence
	}
	// A node announces the generation before the first event.
	if w.Sequence == last && (w.Life == life || life == 0) {
		return nil
	}
	found := streamed(StreamResumes, w.Stream, w.BeganNs, "stream %d had delivered event %d of generation %d", before.Index, last, life)
	return &found
}

// begins checks that a watch without an explicit generation does not start in an older one than
// responses had already shown.
func (w *watch) begins(item *history.Item) *Violation {
	if w.life != 0 {
		return nil
	}
	for _, began := range w.proven.lives[w.Process] {
		if s := w.proven.shown[life{w.Process, began}]; began > item.Life && s.first != nil && s.first.ReturnNs < w.BeganNs {
			found := streamed(WatchIsFresh, w.Stream, item.AtNs, "it follows generation %d, although generation %d was already shown by %s",
				item.Life, began, describe(s.first)).about(s.first)
			return &found
		}
	}
	return nil
}

// follows checks that an event is the next in sequence.
func (w *watch) follows(item *history.Item) *Violation {
	e := item.Event
	var text string
	switch {
	case e.ProcessID != w.Process:
		text = fmt.Sprintf("an event of %s arrived", e.ProcessID)
	case w.life != 0 && item.Life != w.life:
		text = fmt.Sprintf("event %d of generation %d arrived after generation %d", e.Sequence, item.Life, w.life)
	case e.Sequence <= w.last:
		text = fmt.Sprintf("event %d arrived after event %d", e.Sequence, w.last)
	case w.EndOnly && e.Semantics.Terminal == nil:
		text = fmt.Sprintf("non-terminal event %d arrived", e.Sequence)
	case !w.EndOnly && e.Sequence != w.last+1:
		text = fmt.Sprintf("event %d arrived after event %d", e.Sequence, w.last)
	default:
		return nil
	}
	found := streamed(WatchIsDense, w.Stream, item.AtNs, "%s from %s", text, item.Node)
	return &found
}

// written checks that a client had sent the event before it arrived, and had registered its
// generation.
func (w *watch) written(item *history.Item) *Violation {
	e, text := item.Event, ""
	switch {
	case len(w.proven.sent(e, item.AtNs)) == 0:
		text = fmt.Sprintf("no client had sent event %d, %s %s", e.Sequence, e.EventType, e.Payload)
	case !w.proven.registered(life{w.Process, item.Life}, item.AtNs):
		text = fmt.Sprintf("no client registered generation %d", item.Life)
	default:
		return nil
	}
	found := streamed(WatchIsCommitted, w.Stream, item.AtNs, "%s, which came from %s", text, item.Node)
	return &found
}

// isLog checks that an event matches the log. If no response shows the event, it is compared with
// the first stream that delivered it.
func (w *watch) isLog(item *history.Item) *Violation {
	e, at := item.Event, eventPlace{life{w.Process, item.Life}, item.Event.Sequence}
	if end, known := w.proven.final(w.Process); known && end.Life == item.Life && e.Sequence > uint64(len(end.Log)) {
		found := streamed(WatchIsCommitted, w.Stream, item.AtNs, "%s sent event %d, %s, but the log ends at %d",
			item.Node, e.Sequence, e.Payload, len(end.Log)).about(end.Read)
		return &found
	}
	text := jsonText(e)
	log, known := w.proven.events[at]
	switch {
	case !known:
		w.proven.events[at] = provenEvent{text: text, by: fmt.Sprint("stream ", w.Index)}
	case log.text != text:
		found := streamed(WatchIsLog, w.Stream, item.AtNs, "%s sent event %d of generation %d as %s\n%s shows %s", item.Node, e.Sequence, item.Life, text, log.by, log.text)
		if log.op != nil {
			found = found.about(log.op)
		}
		return &found
	}
	return nil
}

// isTold checks an event against the change that a feed delivered about it. Both must agree on
// whether it is terminal, and it must come from the write acknowledged at that revision.
func (w *watch) isTold(item *history.Item) *Violation {
	e := item.Event
	c := w.proven.told[eventPlace{life{w.Process, item.Life}, e.Sequence}]
	if c == nil {
		return nil
	}
	if (c.Kind == registry.ChangeEnded) != (e.Semantics.Terminal != nil) {
		found := streamed(WatchIsLog, w.Stream, item.AtNs, "%s sent event %d of generation %d as %s, but a feed reports it as %s", item.Node, e.Sequence, item.Life, e.EventType, c.Kind)
		return &found
	}
	sent := w.proven.sent(e, item.AtNs)
	for _, o := range w.writes.acked[c.Revision] {
		if o.Answer.Event != nil && o.Answer.Event.ReplayKey == "" && !slices.Contains(sent, o) {
			found := streamed(WatchIsLog, w.Stream, item.AtNs, "%s sent event %d of generation %d, %s, which a feed reports at revision %d, where %s was acknowledged",
				item.Node, e.Sequence, item.Life, e.Payload, c.Revision, describe(o)).about(o)
			return &found
		}
	}
	return nil
}

// ended checks the error with which the cluster closed a watch.
func (w *watch) ended() *Violation {
	fail := func(sentence Sentence, format string, args ...any) *Violation {
		found := streamed(sentence, w.Stream, w.LeftNs, format, args...)
		return &found
	}
	switch w.Code {
	case 0:
	case registry.CodeLifeEnded:
		return w.lifeEnded(fail)
	case registry.CodeNotFound:
		return w.notFound(fail)
	default:
		if !w.proven.view.endedByOldBinary(w.Stream) {
			return fail(StreamEnds, "%s", w.Error)
		}
	}
	return nil
}

// readerLag is how long a slow watcher may take to reach an error that it has received.
const readerLag = 5 * time.Second

// endedByOldBinary reports whether a stream was closed by a node that the upgrade nemesis had
// started with a binary that is too old. Such a node closes its streams with Corrupt before it
// exits. Only the "node ID:" prefix of the message identifies the node, and every release must keep
// it.
func (v *view) endedByOldBinary(s *history.Stream) bool {
	return s.Code == registry.CodeCorrupt && slices.ContainsFunc(v.OldBinaries, func(b history.OldBinary) bool {
		return strings.Contains(s.Error, "node "+b.Node+":") && s.BeganNs <= b.ToNs && b.FromNs <= s.LeftNs && s.LeftNs <= b.ToNs+readerLag.Nanoseconds()
	})
}

// lifeEnded checks that the watched generation can have been pruned.
func (w *watch) lifeEnded(fail func(Sentence, string, ...any) *Violation) *Violation {
	if !w.proven.mayEnd(w.Process, w.LeftNs) {
		return fail(StreamEnds, "no operation can have pruned %s by then", w.Process)
	}
	if w.life == 0 {
		return nil // the client knew the generation, but does not expose it
	}
	if s := w.proven.shown[life{w.Process, w.life}]; s != nil && s.last != nil && s.last.InvokeNs > w.LeftNs {
		return fail(StreamEnds, "%s, which was invoked later, shows generation %d", describe(s.last), w.life)
	}
	return nil
}

// notFound checks that the process can have been absent at some point during the watch.
func (w *watch) notFound(fail func(Sentence, string, ...any) *Violation) *Violation {
	if w.life != 0 {
		return fail(StreamEnds, "generation %d was known to exist", w.life)
	}
	for _, began := range w.proven.lives[w.Process] {
		s := w.proven.shown[life{w.Process, began}]
		if s.first == nil || s.first.ReturnNs > w.BeganNs {
			continue
		}
		if s.last.InvokeNs > w.LeftNs {
			return fail(WatchIsFresh, "%s shows generation %d before the watch, and %s after it", describe(s.first), began, describe(s.last))
		}
		if !w.proven.view.prunedBetween(w.Process, s.first, &history.Op{ReturnNs: w.LeftNs}) {
			return fail(WatchIsFresh, "%s shows generation %d, and no operation can have pruned it", describe(s.first), began)
		}
	}
	return nil
}

// caughtUp checks that a stream delivered everything within catchUpBound after the last write and
// the last fault, provided that it stayed open for that long.
func (l *provenEvents) caughtUp(s *history.Stream) []Violation {
	bound := max(l.quietNs, s.BeganNs) + catchUpBound.Nanoseconds()
	if _, known := l.final(s.Process); s.Code != 0 || !known && s.Process != "" || !l.view.options.Complete {
		return nil
	}
	if behind := l.ends.Behind(s); behind != "" && s.LeftNs > bound {
		return []Violation{streamed(StreamsCatchUp, s, s.LeftNs, "%s", behind)}
	}
	if n := len(s.Items); n > 0 && s.Items[n-1].AtNs > bound {
		return []Violation{streamed(StreamsCatchUp, s, s.Items[n-1].AtNs, "its last item arrived %v after the last write and the last fault",
			time.Duration(s.Items[n-1].AtNs-l.quietNs).Round(time.Millisecond))}
	}
	return nil
}
