package decide

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

const questionDeadlineMs = 20_000

// laggingLog can leave a command in flight until the next one is proposed.
type laggingLog struct {
	*testLog
	timeOut  bool
	inFlight *fsm.Command
}

func (l *laggingLog) Propose(_ context.Context, decide Decision) (fsm.Result, error) {
	c, err := l.decided(decide)
	if err != nil {
		return fsm.Result{}, err
	}
	if l.timeOut {
		l.timeOut, l.inFlight = false, &c
		return fsm.Result{}, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "timed out")
	}
	if l.inFlight != nil {
		if _, err := l.commit(*l.inFlight); err != nil {
			return fsm.Result{}, err
		}
		l.inFlight = nil
	}
	return l.commit(c)
}

// askingJob is the job "j" in a registry of its own.
type askingJob struct {
	*Registry
	t   *testing.T
	log *laggingLog
}

// newAskingJob returns a job whose entries were stored in a format.
func newAskingJob(t *testing.T, format uint32, entries ...*journal.Entry) askingJob {
	log := &laggingLog{testLog: newLogOfFormat(t, format)}
	j := askingJob{NewRegistry(log, registry.TierDurable, rand.Reader), t, log}
	if _, err := j.RegisterProcess(t.Context(), journal.NewJob("j", "refund", registry.JSON("null"))); err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		j.appends(entry, 0)
	}
	log.raiseFormat(t)
	return j
}

func (j askingJob) appends(entry *journal.Entry, want registry.Code) {
	j.t.Helper()
	request, _ := entry.Request()
	if _, err := j.AppendEvent(j.t.Context(), "j", request, nil); registry.CodeOf(err) != want {
		j.t.Errorf("%s: %v, want %v", request.Payload, err, want)
	}
}

func (j askingJob) lists(want int) {
	j.t.Helper()
	page, err := j.ListQuestions(j.t.Context(), registry.QuestionFilter{}, registry.PageRequest{})
	counts, _ := j.WorkCounts(j.t.Context())
	if err != nil || len(page.Items) != want || counts[0].Questions != uint64(want) {
		j.t.Errorf("the list is %+v, %v, and the counts are %+v: want %d questions", page.Items, err, counts, want)
	}
}

func roundEntry(n, number uint64) *journal.Entry {
	return &journal.Entry{Kind: journal.KindQuestion, Path: "q", N: n, Value: fmt.Append(nil, number)}
}

func sentEntry() *journal.Entry {
	return &journal.Entry{Kind: journal.KindResult, Path: "q/send", Value: fmt.Append(nil, questionDeadlineMs)}
}

func approval(number, once uint64) *journal.Entry {
	return journal.Closing(number, registry.JSON("true"), once)
}

// Covers G24.
func TestAnswer_IsRejectedFromTheDeadline(t *testing.T) {
	for name, entries := range map[string][]*journal.Entry{
		"the first round":                  {roundEntry(1, 7), sentEntry()},
		"a later round that is being sent": {roundEntry(1, 6), sentEntry(), approval(6, 1), roundEntry(2, 7)},
		"the deprecated Ask": {
			{Kind: journal.KindCounted, Name: rules.QuestionStep + "q", N: 1, Value: registry.JSON("7")},
			{Kind: journal.KindCounted, Name: rules.AskedStep + "7", N: 1, Value: sentEntry().Value},
		},
	} {
		for _, format := range []uint32{3, fsm.NewestFormat} {
			t.Run(fmt.Sprint(name, " from format ", format), func(t *testing.T) {
				j := newAskingJob(t, format, entries...)
				j.log.stamp = questionDeadlineMs - 1
				j.lists(1)
				j.log.stamp = questionDeadlineMs
				j.lists(0)
				j.appends(approval(7, 1), registry.CodeReplayConflict)
				request, _ := approval(7, 1).Request()
				_, err := j.Batch(t.Context(), []registry.Operation{operation.AppendEvent{ProcessID: "j", Request: request}})
				if registry.CodeOf(err) != registry.CodeReplayConflict {
					t.Errorf("in a batch: %v", err)
				}
				j.appends(journal.Closing(7, nil, 7), 0) // the worker's expiry
				j.lists(0)
			})
		}
	}
}

func TestAnswer_InFlightAtTheDeadlineCanBeRepeated(t *testing.T) {
	j := newAskingJob(t, fsm.NewestFormat, roundEntry(1, 7), sentEntry())
	j.log.stamp, j.log.timeOut = questionDeadlineMs-1, true
	j.appends(approval(7, 1), registry.CodeOutcomeUnknown)
	j.log.stamp = questionDeadlineMs + 1
	j.appends(approval(7, 1), 0)
	j.appends(approval(7, 2), registry.CodeReplayConflict)
	j.appends(approval(7, 1), 0)
}
