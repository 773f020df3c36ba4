package jobapi

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// This file presents journal entries as calls, with the values that they refer to, so that a worker
// can replay them from a table.

// ReadJournal implements [pb.JobsServer].
func (s *Service) ReadJournal(ctx context.Context, in *pb.ReadJournalRequest) (*pb.ReadJournalResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	if err := rules.ValidateID("job_id", in.JobId); err != nil {
		return nil, err
	}
	if err := s.catchUp(ctx); err != nil {
		return nil, err
	}
	job, err := s.node.GetProcess(ctx, in.JobId)
	if err != nil {
		return nil, err
	}
	log, err := readLog(ctx, s.node, &job)
	if err != nil {
		return nil, err
	}
	page, err := s.journalPage(ctx, log, in.After, &budget{restores: true})
	if err != nil {
		return nil, err
	}
	if !s.restoreResults(ctx, job.ID, page.Journal) { // a worker must not cache the references
		return page, nil
	}
	// A call that cannot be replayed now may become readable with another token or a newer node.
	unreadable := func(call *pb.JobCall) bool { return call.GetType() == pb.JobCallType_JOB_CALL_TYPE_OTHER }
	if in.After <= log.LastSequence() && !slices.ContainsFunc(page.Journal, unreadable) {
		page.JournalId, page.JournalEnd = new(log.journalID()), cmp.Or(page.JournalAfter, new(log.LastSequence()))
	}
	return page, nil
}

// journalPage returns the calls and the trace in the events after a sequence, as many as there is room for.
func (s *Service) journalPage(ctx context.Context, log eventLog, after uint64, room *budget) (*pb.ReadJournalResponse, error) {
	job := &log.ProcessRecord
	var parsed *parsedJournal
	defer func() {
		if parsed != nil {
			parsed.Unlock()
		}
	}()
	whole := sync.OnceValues(func() (_ *journal.Journal, err error) {
		if parsed, err = s.journals.open(ctx, job); err != nil {
			return journal.New(), err
		}
		return parsed.Journal, nil
	})
	page := new(pb.ReadJournalResponse)
	for ; after < log.LastSequence(); after++ {
		s.journals.parsed.Inc()
		entry := journal.Parse(log.Event(after + 1))
		part, err := partOf(ctx, s.node, job, entry, whole)
		if err != nil {
			return nil, err
		}
		moved := s.movedSize(ctx, job.ID, entry)
		if size := proto.Size(part) + moved; moved > 0 && !room.restores || size > 0 && !room.take(size) {
			page.JournalAfter = &after
			break
		}
		page.Journal = append(page.Journal, part.Journal...)
		page.Trace = append(page.Trace, part.Trace...)
	}
	return page, nil
}

// childReader finds the children, whose records have their results.
type childReader interface {
	GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error)
}

// partOf returns what one entry adds to a page.
func partOf(ctx context.Context, children childReader, job *registry.ProcessRecord, e *journal.Entry, whole func() (*journal.Journal, error)) (*pb.ReadJournalResponse, error) {
	call, err := callOf(ctx, children, job, e, whole)
	if err != nil {
		return nil, err
	}
	part := new(pb.ReadJournalResponse)
	if call != nil {
		part.Journal = []*pb.JobCall{call}
	}
	part.Trace, err = traceOf(job, e, whole)
	return part, err
}

// callTypes has the kinds of entries that belong to one type of call, and whether they are outcomes.
var callTypes = map[journal.Kind]struct {
	pb.JobCallType
	done bool
}{
	journal.KindResult:   {pb.JobCallType_JOB_CALL_TYPE_STEP, true},
	journal.KindCounted:  {pb.JobCallType_JOB_CALL_TYPE_STEP, true},
	journal.KindFailure:  {pb.JobCallType_JOB_CALL_TYPE_STEP, true},
	journal.KindRetry:    {pb.JobCallType_JOB_CALL_TYPE_STEP, false},
	journal.KindTimer:    {pb.JobCallType_JOB_CALL_TYPE_TIMER, false},
	journal.KindFired:    {pb.JobCallType_JOB_CALL_TYPE_TIMER, true},
	journal.KindListen:   {pb.JobCallType_JOB_CALL_TYPE_SIGNAL, false},
	journal.KindReceived: {pb.JobCallType_JOB_CALL_TYPE_SIGNAL, true},
	journal.KindQuestion: {pb.JobCallType_JOB_CALL_TYPE_QUESTION, false},
	journal.KindAnswered: {pb.JobCallType_JOB_CALL_TYPE_QUESTION, true},
	journal.KindExpired:  {pb.JobCallType_JOB_CALL_TYPE_QUESTION, true},
	journal.KindSpawn:    {pb.JobCallType_JOB_CALL_TYPE_CHILD, false},
	journal.KindJoined:   {pb.JobCallType_JOB_CALL_TYPE_CHILD, true},
	journal.KindVersion:  {pb.JobCallType_JOB_CALL_TYPE_VERSION, true},
	journal.KindSelected: {pb.JobCallType_JOB_CALL_TYPE_SELECT, true},

	journal.KindCanceled:  {pb.JobCallType_JOB_CALL_TYPE_CANCELLATION, true},
	journal.KindContinued: {pb.JobCallType_JOB_CALL_TYPE_CONTINUE, true},
}

// callOf returns the call of an entry, or nil if a worker needs none. whole is called only for the
// outcome of a wait.
func callOf(ctx context.Context, children childReader, job *registry.ProcessRecord, e *journal.Entry, whole func() (*journal.Journal, error)) (*pb.JobCall, error) {
	if e != nil && e.Kind == journal.KindTurns {
		return &pb.JobCall{Type: pb.JobCallType_JOB_CALL_TYPE_TURNS.Enum(), Sequence: e.Sequence, Turns: turnsOf(e)}, nil
	}
	// The outcome of a group of a Go worker follows from those of its members.
	if e == nil || e.Path == "" || e.Kind == journal.KindJoined && e.Path.IsGroup() {
		return nil, nil
	}
	of, known := callTypes[e.Kind]
	call := &pb.JobCall{Path: string(e.Path), Type: of.Enum(), Sequence: e.Sequence, Done: of.done}
	if e.Failure() {
		call.Error = &pb.JobError{Code: e.Error.Code, Message: e.Error.Message}
	}
	if e.Digest != "" {
		call.Digest = &e.Digest
	}
	switch e.Kind {
	case journal.KindCanceled, journal.KindContinued:
		call.Value, call.LargeValue = ownValue(job, e)
	case journal.KindInterrupted:
		call.Type, call.Done, known = nil, true, true
	case journal.KindRetry:
		call.Retries = &e.N
	case journal.KindFailure:
		if e.Child != "" {
			call.Type = pb.JobCallType_JOB_CALL_TYPE_CHILD.Enum()
		}
	case journal.KindSpawn:
		call.ChildId, call.ChildKind = &e.Child, &e.JobKind
	case journal.KindQuestion:
		call.Number, call.SendPath = new(e.Number()), new(string(sendPath(e)))
		if e.Prompt != nil {
			call.Payload = e.Prompt.Payload
		}
		if e.N == 1 && journal.NumbersKeys(job, e) {
			call.NumbersKeys = new(true)
		}
	case journal.KindSelected:
		call.Winner = new(string(e.Winner))
	case journal.KindResult, journal.KindCounted, journal.KindVersion:
		known = e.Value != nil && e.N <= 1 && !e.Overlapped
		if e.Value != nil {
			call.Value, call.LargeValue = ownValue(job, e)
			call.Hints = e.Hints
		}
		if e.HasDefaults() {
			call.Fingerprint = new(journal.Fingerprint(e.Path, e.Value))
		}
	case journal.KindReceived, journal.KindAnswered, journal.KindJoined:
		j, err := whole()
		if err == nil {
			call.Value, call.LargeValue, err = valueOf(ctx, children, job, j, e)
		}
		known = call.Value != nil || call.LargeValue != nil
		if err != nil {
			return nil, err
		}
	}
	if endsWait(e) {
		j, err := whole()
		if err != nil {
			return nil, err
		}
		ready := j.Readiness(e)
		call.ReadyMs = &ready.ReadyMs
		if ready.ReadySequence > 0 {
			call.ReadySequence = &ready.ReadySequence
		}
		if taken := j.Taken(e); taken != nil {
			call.Fingerprint = new(journal.Fingerprint(e.Path, taken.Sent()))
		}
	}
	if !known { // it must not be taken for a call that has not run
		call.Type, call.Done = pb.JobCallType_JOB_CALL_TYPE_OTHER.Enum(), true
	}
	return call, nil
}

// endsWait reports whether an entry is the outcome of a wait that has become ready.
func endsWait(e *journal.Entry) bool {
	switch e.Kind {
	case journal.KindFired, journal.KindReceived, journal.KindAnswered, journal.KindExpired, journal.KindJoined:
		return true
	}
	return e.Kind == journal.KindFailure && e.Child != ""
}

func sendPath(round *journal.Entry) journal.Path { return round.Path.Child(rules.SendStep(round.N)) }

func ownValue(job *registry.ProcessRecord, e *journal.Entry) (registry.JSON, *pb.StoredValue) {
	return inlineOrStored(job, strconv.FormatUint(e.Sequence, 10), e.Value, e.Large)
}

// valueOf returns the signal, answer or result that an outcome refers to, or nothing if it is missing.
func valueOf(ctx context.Context, children childReader, job *registry.ProcessRecord, j *journal.Journal, outcome *journal.Entry) (value registry.JSON, large *pb.StoredValue, err error) {
	switch spawn, taken := j.StartOfWait(outcome.Path), j.Taken(outcome); {
	case taken != nil:
		value = orNull(taken.Sent())
	case spawn == nil || outcome.Kind != journal.KindJoined:
	case spawn.Detached:
		value, large = ownValue(job, outcome)
	default:
		child, err := children.GetProcess(ctx, spawn.Child)
		if err == nil && child.Status.State == registry.StateCompleted && journal.CheckChild(job.ID, &child) == nil {
			value, large = resultOf(&child)
		} else if !errors.Is(err, registry.ErrNotFound) && !errors.Is(err, registry.ErrPermissionDenied) {
			return nil, nil, err
		}
	}
	return value, large, nil
}
