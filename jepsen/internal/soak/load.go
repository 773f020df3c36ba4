package soak

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// maxUnfinished keeps a slow machine from building a backlog that it could not finish.
const maxUnfinished = 50

// signals differ, so that a workflow's result shows one that was repeated or overtaken.
var signals = []string{"first", "second"}

// startLoad submits workflows at the run's rate, and checks those that finish, until stop is called.
func (s *soak) startLoad(ctx context.Context) (stop func()) {
	stopping := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		submissions := time.Tick(time.Second / time.Duration(s.Rate))
		audits := time.Tick(time.Second)
		for {
			select {
			case <-submissions:
				if s.ledger.unfinished() < maxUnfinished {
					s.submitNext(ctx)
				}
			case <-audits:
				s.audit(ctx)
			case <-stopping:
				return
			}
		}
	}()
	return func() {
		close(stopping)
		<-stopped
	}
}

func (s *soak) submitNext(ctx context.Context) {
	s.submitted++
	id := fmt.Sprint("order-", s.submitted)
	kind := orderKind(languages[s.submitted%len(languages)])
	usesOutbox := s.submitted%2 == 0
	rollsBack := s.submitted%20 == 0
	if !rollsBack {
		s.ledger.expect(id)
	}
	s.clients.Go(func() {
		if usesOutbox {
			if err := s.submitThroughOutbox(ctx, kind, id, rollsBack); err != nil {
				s.abort(fmt.Errorf("write %s to the outbox: %w", id, err))
			}
		} else if err := s.submitDirectly(ctx, kind, id); err != nil {
			s.abort(violation("the client of %s failed: %v", id, err))
		}
	})
}

func (s *soak) submitDirectly(ctx context.Context, kind, id string) error {
	began := time.Now()
	if _, err := work.Submit(ctx, s.admin, kind, id, append(retries(), work.ID(id))...); err != nil {
		return fmt.Errorf("submit: %w", err)
	}
	s.ledger.recordSubmit(time.Since(began))
	// Until the job has its signals it cannot finish, so retention cannot delete its stream.
	for chunk, err := range work.Follow(ctx, s.admin, id, streamName, "") {
		if err != nil {
			return fmt.Errorf("follow: %w", err)
		}
		if chunk.Text == id {
			break
		}
		if chunk.Text != "" {
			return fmt.Errorf("its stream has %q instead of its ID", chunk.Text)
		}
	}
	return forEach(signals, func(value string) error { return work.Signal(ctx, s.admin, id, signalName, value) })
}

func (s *soak) submitThroughOutbox(ctx context.Context, kind, id string, rollsBack bool) error {
	tx, err := s.database.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := worksql.Submit(ctx, tx, kind, id, append(retries(), work.ID(id))...); err != nil {
		return err
	}
	err = forEach(signals, func(value string) error { return worksql.Signal(ctx, tx, id, signalName, value) })
	if err != nil || rollsBack {
		return err
	}
	return tx.Commit()
}
