package fsm

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/registry"
)

// stateLoader rebuilds a state from the frames of a snapshot.
type stateLoader struct {
	frameReader
	state *state
	// helper inserts the decoded processes into the state. lastID is the ID of the latest one.
	helper  Helper
	decoded []*process
	lastID  *string
	// last is the type of the previous frame.
	last byte
	// process is the process whose events are being read. missing counts the events still to come,
	// and terminal is the sequence number of its terminal event.
	process  *process
	missing  uint64
	terminal uint64
	// frame and event are the most recently decoded values; see [memo].
	frame                processFrame
	event                event
	frameMemo, eventMemo memo
	// common is the last result of share, and declared was its argument.
	common   *registry.ProcessRegistration
	declared registry.ProcessRegistration
	// earlier holds a previous generation until the frame of the current one is read.
	earlier *process
	// removed is the entry of the backlog that process belongs to, if any.
	removed *finish
	// session is the client session whose cached responses are being read, and missingAnswers
	// counts those still to come.
	session        *session
	missingAnswers uint64
	// opened has the stored queues to review. Loading the permits opens others.
	opened tree[opening]
}

// loaders has a function for every frame type of the state.
var loaders = map[byte]func(l *stateLoader, payload []byte) error{
	framePosition: (*stateLoader).loadPosition,
	frameMember:   decoded((*stateLoader).loadMember),
	frameProcess:  (*stateLoader).loadProcess,
	frameEvent:    (*stateLoader).loadEvent,
	frameGrant:    decoded((*stateLoader).loadGrant),
	frameSession:  decoded((*stateLoader).loadSession),
	frameAnswer:   (*stateLoader).loadAnswer,
	frameToken:    decoded((*stateLoader).loadToken),
	frameTakeover: decoded((*stateLoader).loadTakeover),

	frameRetention: decoded((*stateLoader).loadRetention),
	frameSchedule:  decoded((*stateLoader).loadSchedule),

	frameLimit:       (*stateLoader).loadLimit,
	frameWindow:      decoded((*stateLoader).loadWindow),
	frameTurn:        (*stateLoader).loadTurn,
	framePrunedLease: (*stateLoader).loadPrunedLease,
	frameReview:      (*stateLoader).loadReview,

	frameBulk:        decoded((*stateLoader).loadBulk),
	frameBulkItem:    decoded((*stateLoader).loadBulkItem),
	frameEarlierLife: (*stateLoader).loadEarlierLife,

	frameMerge:      (*stateLoader).loadMerge,
	frameHistory:    decoded((*stateLoader).loadHistory),
	frameStarvation: (*stateLoader).loadStarvation,
	frameStream:     (*stateLoader).loadStream,
	frameValue:      decoded((*stateLoader).loadValue),

	frameArchive:     (*stateLoader).loadArchive,
	frameFinish:      (*stateLoader).loadFinish,
	frameFinishEvent: (*stateLoader).loadFinishEvent,

	frameReliance: decoded((*stateLoader).loadReliance),

	frameOutbox:      (*stateLoader).loadOutbox,
	frameSignalID:    (*stateLoader).loadSignalID,
	frameBudget:      (*stateLoader).loadBudget,
	framePermit:      (*stateLoader).loadPermit,
	frameOpenedQueue: (*stateLoader).loadOpenedQueue,
	frameRevocation:  decoded((*stateLoader).loadRevocation),
}

// decoded adapts a function that takes a frame's row, which the function may keep.
func decoded[Row any](load func(*stateLoader, *Row) error) func(*stateLoader, []byte) error {
	return func(l *stateLoader, payload []byte) error {
		row := new(Row)
		if err := decodeMsgpack(payload, row); err != nil {
			return err
		}
		return load(l, row)
	}
}

func (l *stateLoader) load(frame byte, payload []byte) error {
	if frame == frameObject || frame == frameObjectPart {
		return nil // no part of the state
	}
	load, ok := loaders[frame]
	if !ok {
		return unknownFrame(frame)
	}
	if l.earlier != nil && frame != frameEvent && frame != frameProcess {
		return errNoPresentLife
	}
	if frame == frameEarlierLife {
		frame = frameProcess
	}
	// Processes, sessions, bulk operations and finishes are followed by their parts, whose frame type
	// is one higher.
	hasParts := frame == frameProcess || frame == frameSession || frame == frameBulk || frame == frameFinish
	if frame < l.last && !(hasParts && l.last == frame+1) {
		return fmt.Errorf("a frame of type %d after one of type %d", frame, l.last)
	}
	l.last = frame
	if frame != frameEvent && frame != frameAnswer && frame != frameFinishEvent {
		if err := errors.Join(l.finishProcess(), l.finishSession()); err != nil {
			return err
		}
	}
	if frame > frameEvent {
		l.putDecoded()
		l.helper.Wait()
	}
	return load(l, payload)
}

// finish is called after the last frame.
func (l *stateLoader) finish() error {
	if l.earlier != nil {
		return errNoPresentLife
	}
	err := errors.Join(l.finishProcess(), l.finishSession(), l.finishBacklog())
	l.putDecoded()
	l.helper.Wait()
	return err
}

// processesInTask is how many processes are handed to the helper at a time.
const processesInTask = 2048

func (l *stateLoader) putDecoded() {
	task, s := l.decoded, l.state
	l.decoded = nil
	if len(task) == 0 {
		return
	}
	l.helper.Wait()
	l.helper.Go(func() {
		for _, p := range task {
			s.put(nil, p)
		}
	})
}

func (l *stateLoader) loadPosition(payload []byte) error {
	if err := decodeMsgpack(payload, &l.state.Position); err != nil {
		return err
	}
	if l.state.Format < firstFormat || l.state.Format > NewestFormat {
		return &FormatError{l.state.Format, l.state.FormatVersion}
	}
	return nil
}

func (l *stateLoader) loadMember(m *member) error {
	if last, _, ok := l.state.members.Max(); ok && m.NodeID <= last {
		return fmt.Errorf("member %q out of order", m.NodeID)
	}
	l.state.members.Set(m.NodeID, *m)
	return nil
}

var errNoPresentLife = errors.New("an earlier generation is not followed by its current generation")

func (l *stateLoader) loadEarlierLife(payload []byte) error {
	err := l.loadLife(payload)
	l.earlier = l.process
	return err
}

func (l *stateLoader) loadProcess(payload []byte) error {
	if err := l.loadLife(payload); err != nil {
		return err
	}
	p := l.process
	if (p.past == nil) != (l.earlier == nil) || l.earlier != nil && l.earlier.id != p.id {
		return fmt.Errorf("process %q does not match the earlier generation that precedes it", p.id)
	}
	if p.past != nil {
		p.past.last, l.earlier = l.earlier, nil
	}
	return nil
}

func (l *stateLoader) loadLife(payload []byte) error {
	if err := l.frameMemo.decode(payload, &l.frame); err != nil {
		return err
	}
	return l.beginProcess(&l.frame, l.share)
}

// beginProcess builds the process whose events come next.
func (l *stateLoader) beginProcess(frame *processFrame, share func(*registry.ProcessRegistration) *registry.ProcessRegistration) error {
	if frame.EventCount > registry.MaxEventSequence {
		return fmt.Errorf("process with %d events", frame.EventCount)
	}
	p, err := l.state.newProcess(&frame.row, share)
	if err != nil {
		return fmt.Errorf("process %q: %w", frame.Record.ID, err)
	}
	for i, sequence := range frame.Acks {
		if sequence == 0 || sequence > registry.MaxEventSequence || i > 0 && sequence <= frame.Acks[i-1] {
			return fmt.Errorf("the ack of sequence %d is out of order or range", sequence)
		}
		if p.acks == nil {
			p.acks = new(btree.Set[uint32])
		}
		p.acks.Load(sequence)
	}
	l.process, l.missing, l.terminal = p, frame.EventCount, frame.Terminal
	return nil
}

// share is like state.share, with a fast path if the registration equals the previous row's.
func (l *stateLoader) share(r *registry.ProcessRegistration) *registry.ProcessRegistration {
	m := l.frameMemo.field("row.Record").field("ProcessRecord.ProcessRegistration")
	if l.common == nil || !m.sameWhereChanged(reflect.ValueOf(r).Elem(), reflect.ValueOf(&l.declared).Elem()) {
		l.common, l.declared = l.state.share(r), *r
	}
	return l.common
}

func (l *stateLoader) loadEvent(payload []byte) error {
	if l.process == nil || l.missing == 0 {
		return errors.New("an event that belongs to no process")
	}
	if err := l.eventMemo.decode(payload, &l.event); err != nil {
		return err
	}
	e := new(l.event)
	e.ProcessID, e.Sequence = l.process.id, uint64(len(l.process.events))+1
	l.process.append(e)
	l.missing--
	return nil
}

// finishProcess queues a process for insertion once all its events have been read.
func (l *stateLoader) finishProcess() error {
	p := l.process
	if p == nil {
		return nil
	}
	if l.missing > 0 {
		return fmt.Errorf("process %q lacks %d events", p.id, l.missing)
	}
	if l.terminal > 0 {
		if l.terminal > uint64(len(p.events)) || p.events[l.terminal-1].Semantics.Terminal == nil {
			return fmt.Errorf("process %q was not finished by its event %d", p.id, l.terminal)
		}
		p.end(p.events[l.terminal-1])
	}
	if f := l.removed; f != nil {
		p.bytes += p.memory()
		f.removed, l.process, l.removed = p, nil, nil
		return l.addFinish(f)
	}
	if l.lastID != nil && p.id <= *l.lastID {
		return fmt.Errorf("process %q comes twice or out of order", p.id)
	}
	if p == l.earlier {
		p.bytes += p.memory()
	} else if l.decoded, l.lastID = append(l.decoded, p), &p.id; len(l.decoded) == processesInTask {
		l.putDecoded()
	}
	l.process = nil
	return nil
}

func (l *stateLoader) loadGrant(g *grant) error {
	p, ok := l.state.processes.Get(g.ProcessID)
	if !ok {
		return fmt.Errorf("a grant for the unknown process %q", g.ProcessID)
	}
	table := &l.state.grants
	if last, ok := table.byScope.Max(); ok && !table.byScope.Less(last, g) {
		return fmt.Errorf("the grant of process %q to %q comes twice or out of order", g.ProcessID, g.Scope.ScopeID())
	}
	g.ProcessID = p.id
	table.put(g)
	return nil
}

func (l *stateLoader) loadSession(frame *sessionFrame) error {
	if last, _, ok := l.state.sessions.rows.Max(); ok && string(frame.ID[:]) <= last {
		return fmt.Errorf("session %x comes twice or out of order", frame.ID)
	}
	l.session, l.missingAnswers = &frame.session, frame.AnswerCount
	return nil
}

func (l *stateLoader) loadAnswer(payload []byte) error {
	row := l.session
	if row == nil || l.missingAnswers == 0 {
		return errors.New("a response that belongs to no session")
	}
	var kept keptAnswer
	if err := decodeMsgpack(payload, &kept); err != nil {
		return err
	}
	if n := len(row.answers); kept.Sequence < row.Floor || n > 0 && kept.Sequence <= row.answers[n-1].Sequence {
		return fmt.Errorf("the response to sequence %d of session %x is out of order", kept.Sequence, row.ID)
	}
	if err := decodeMsgpack(kept.Answer, new(answer)); err != nil {
		return fmt.Errorf("the response to sequence %d of session %x: %w", kept.Sequence, row.ID, err)
	}
	row.answers = append(row.answers, kept)
	row.bytes += uint64(len(kept.Answer))
	l.missingAnswers--
	return nil
}

func (l *stateLoader) loadToken(row *token) error {
	if last, _, ok := l.state.tokens.rows.Max(); ok && row.ID <= last || row.ID != tokenID(row.Hash) {
		return fmt.Errorf("token %q comes twice, out of order or with another id", row.ID)
	}
	l.state.tokens.put(row)
	return nil
}

func (l *stateLoader) loadRevocation(row *registry.Revocation) error {
	if last, _, ok := l.state.revocations.Max(); ok && row.Person <= last {
		return fmt.Errorf("the revocation of %q comes twice or out of order", row.Person)
	}
	l.state.revocations.Set(row.Person, *row)
	return nil
}

func (l *stateLoader) loadTakeover(row *TakeoverRow) error {
	rows := l.state.takeovers
	if n := len(rows); row.Word == 0 || n == maxTakeovers || n > 0 && row.Index <= rows[n-1].Index {
		return fmt.Errorf("the takeover at entry %d comes twice, out of order or without a history ID", row.Index)
	}
	l.state.takeovers, l.state.Word = append(rows, *row), row.Word
	return nil
}

func (l *stateLoader) loadRetention(rule *registry.RetentionRule) error {
	rules := l.state.retention
	if n := len(rules); n == registry.MaxRetentionRules || n > 0 && rule.Kind <= rules[n-1].Kind {
		return fmt.Errorf("the retention of kind %q comes twice or out of order", rule.Kind)
	}
	l.state.retention = append(rules, *rule)
	return nil
}

func (l *stateLoader) loadSchedule(row *Schedule) error {
	if last, _, ok := l.state.schedules.rows.Max(); ok && scheduleID(row.Key) <= last || row.Spec() == nil {
		return fmt.Errorf("the schedule %q comes twice, out of order or without a spec", row.Key.Name)
	}
	l.state.schedules.put(row)
	return nil
}

// loadInOrder decodes the next row of a table, checks its order and passes it to put.
func loadInOrder[T any](payload []byte, table tree[T], put func(T)) error {
	var row T
	if err := decodeMsgpack(payload, &row); err != nil {
		return err
	}
	if last, ok := table.Max(); ok && !table.Less(last, row) {
		return fmt.Errorf("the row %+v comes twice or out of order", row)
	}
	put(row)
	return nil
}

func (l *stateLoader) loadLimit(payload []byte) error {
	return loadInOrder(payload, l.state.lines.limits, func(row limitRow) {
		l.state.lines.limits.Set(row)
		move(l.state.lines.pauseEnds, moment{}, row.pauseEnd())
	})
}

func (l *stateLoader) loadTurn(payload []byte) error {
	return loadInOrder(payload, l.state.lines.turns, func(row turnRow) { l.state.lines.putTurn(row) })
}

func (l *stateLoader) loadPrunedLease(payload []byte) error {
	return loadInOrder(payload, l.state.lines.prunedLeases, l.state.keepLease)
}

func (l *stateLoader) loadWindow(row *window) error {
	if last, _, _ := l.state.lines.windows.Max(); row.Key <= last || len(row.Starts) == 0 {
		return fmt.Errorf("the window of key %q comes twice, out of order or empty", row.Key)
	}
	l.state.lines.putWindow(*row)
	return nil
}

func (l *stateLoader) loadReview(payload []byte) error {
	if l.state.lines.cursor != nil {
		return errors.New("the cursor of the review comes twice")
	}
	l.state.lines.cursor = new(lineID)
	return decodeMsgpack(payload, l.state.lines.cursor)
}

func (l *stateLoader) loadBulk(row *Bulk) error {
	rows := l.state.bulks.rows
	if n := len(rows); n == registry.MaxBulks || n > 0 && row.ID <= rows[n-1].ID {
		return fmt.Errorf("bulk %d comes twice or out of order", row.ID)
	}
	l.state.bulks.rows = append(rows, newBulk(*row))
	return nil
}

func (l *stateLoader) loadBulkItem(item *BulkItem) error {
	table := &l.state.bulks
	if len(table.rows) == 0 {
		return errors.New("an item that belongs to no bulk")
	}
	b := table.rows[len(table.rows)-1]
	lastPending, _, _ := b.pending.Max()
	lastRefused, _, _ := b.refused.Max()
	switch {
	case item.Refusal != "" && item.ProcessID > lastRefused:
		b.refused.Load(item.ProcessID, *item)
	case item.Refusal == "" && item.ProcessID > lastPending && lastRefused == "":
		b.add(*item)
	default:
		return fmt.Errorf("the item %q of bulk %d comes twice or out of order", item.ProcessID, b.ID)
	}
	table.items++
	return nil
}

func (l *stateLoader) loadMerge(payload []byte) error {
	return l.loadID(payload, &l.state.merges, func(p *process) bool { return p.keyed != nil })
}

func (l *stateLoader) loadSignalID(payload []byte) error {
	return l.loadID(payload, &l.state.signalIDs, func(p *process) bool { return p.past != nil })
}

func (l *stateLoader) loadID(payload []byte, table *merges, mayHave func(*process) bool) error {
	row := new(mergeRow)
	if err := decodeMsgpack(payload, row); err != nil {
		return err
	}
	_, twice := table.byID.Get(row.ID)
	if last, ok := table.rows.Max(); twice || ok && !last.before(row) {
		return fmt.Errorf("the merged ID %q comes twice or out of order", row.ID)
	}
	p, ok := l.state.processes.Get(row.ProcessID)
	if !ok || !mayHave(p) || p.firstLife() != row.FirstLife {
		return fmt.Errorf("the ID %q is merged into the unknown process %q", row.ID, row.ProcessID)
	}
	row.ProcessID = p.id
	table.put(row)
	return nil
}

func (l *stateLoader) loadReliance(row *reliance) error {
	table := &l.state.reliances
	holder, _ := l.state.processes.Get(row.HolderID)
	cause, _ := l.state.processes.Get(row.CauseID)
	if last, ok := table.byHolder.Max(); holder == nil || cause == nil || ok && !table.byHolder.Less(last, *row) {
		return fmt.Errorf("the reliance of %q on %q comes twice, out of order or without its processes", row.CauseID, row.HolderID)
	}
	table.put(reliance{HolderID: holder.id, CauseID: cause.id})
	return nil
}

func (l *stateLoader) loadHistory(row *grantHistory) error {
	if last, _, _ := l.state.lines.histories.Max(); row.Key <= last || len(row.Grants) == 0 {
		return fmt.Errorf("the grant history of key %q comes twice, out of order or empty", row.Key)
	}
	l.state.lines.putHistory(*row)
	return nil
}

func (l *stateLoader) loadStarvation(payload []byte) error {
	row := &l.state.lines.starvation
	if !row.empty() {
		return errors.New("the reservations come twice")
	}
	if err := decodeMsgpack(payload, row); err != nil {
		return err
	}
	for i := range row.Reservations {
		// During a review, a reservation can outlive its process.
		if r := &row.Reservations[i]; l.state.lines.cursor == nil && l.state.isObsolete(r) {
			return fmt.Errorf("a reservation for process %q, which is not due", r.ProcessID)
		}
	}
	return nil
}

func (l *stateLoader) loadStream(payload []byte) error {
	row, table := new(stream), &l.state.streams
	if err := decodeMsgpack(payload, row); err != nil {
		return err
	}
	p, known := l.state.processes.Get(row.ProcessID)
	if last, ok := table.rows.Max(); !known || ok && !last.before(row) || !row.isConsistent() {
		return fmt.Errorf("stream %q of process %q comes twice, out of order, without its process or with invalid marks", row.Name, row.ProcessID)
	}
	for i := range row.Marks {
		row.marksSize += row.Marks[i].size()
	}
	row.ProcessID = p.id
	table.put(row)
	if p.ended() && len(row.Text) > 0 {
		table.expiring.Set(p.finishedAt())
	}
	return nil
}

func (l *stateLoader) loadValue(row *Value) error {
	_, known := l.state.processes.Get(row.ProcessID)
	if last, _, _ := l.state.values.rows.Max(); row.ID <= last || row.ProcessID != "" && !known {
		return fmt.Errorf("large value %q comes twice, out of order or without its process", row.ID)
	}
	l.state.values.replace(nil, row)
	return nil
}

// finishSession inserts a session once all its cached responses have been read.
func (l *stateLoader) finishSession() error {
	row := l.session
	if row == nil {
		return nil
	}
	if l.missingAnswers > 0 {
		return fmt.Errorf("session %x lacks %d responses", row.ID, l.missingAnswers)
	}
	l.state.sessions.put(row)
	l.session = nil
	return nil
}
