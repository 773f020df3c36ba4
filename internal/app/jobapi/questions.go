package jobapi

import (
	"context"
	"strings"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Only maxLongReads clients at a time read a journal of more than longJournal events or longJournalBytes.
// Parsing it can take tens of megabytes, and any token that may see the job can ask for that with a few bytes.
const (
	maxLongReads     = 4
	longJournal      = 500
	longJournalBytes = 1 << 20
)

// openQuestions returns a locked journal that has at least the questions and answers of a job. The caller
// must call release, even after an error, and may call it again.
func (s *Service) openQuestions(ctx context.Context, job *registry.ProcessRecord) (j *parsedJournal, release func(), err error) {
	release = func() {}
	log, err := readLog(ctx, s.node, job)
	if err != nil {
		return nil, release, err
	}
	if !s.journals.has(job.ID) && !log.has(concernsQuestion) {
		return newParsedJournal(job.Life), release, nil
	}
	return s.openForClient(ctx, job, log)
}

// openForClient is like openQuestions, but returns all entries.
func (s *Service) openForClient(ctx context.Context, job *registry.ProcessRecord, log eventLog) (j *parsedJournal, release func(), err error) {
	release = func() {}
	leave := func() {}
	if log.LastSequence() > longJournal || log.exceeds(longJournalBytes) {
		select {
		case s.longReads <- struct{}{}:
			leave = func() { <-s.longReads }
		case <-ctx.Done():
			return nil, release, registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the call timed out while other calls were reading long journals: nothing was changed")
		}
	}
	if j, err = s.journals.open(ctx, job); err != nil {
		leave()
		return nil, release, err
	}
	return j, sync.OnceFunc(func() {
		j.Unlock()
		leave()
	}), nil
}

func concernsQuestion(event *registry.ProcessEvent) bool {
	return rules.MayAsk(event) || strings.HasPrefix(event.ReplayKey, rules.AnswerKey)
}
