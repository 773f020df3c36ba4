package jobapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// signalKey is the prefix of the replay key of a signal with a request ID.
const signalKey = "work.sent:"

// SignalJob implements [pb.JobsServer].
func (s *Service) SignalJob(ctx context.Context, in *pb.SignalJobRequest) (*pb.SignalJobResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	value := orNull(in.Value)
	if err := cmp.Or(rules.ValidateID("name", in.Name), registry.CheckJSON("value", value), checkRequestID(in.RequestId)); err != nil {
		return nil, err
	}
	record, err := s.readJob(ctx, in.JobId)
	if err != nil {
		return nil, err
	}
	request, err := (&journal.Entry{Kind: journal.KindSignal, Name: in.Name, Value: value}).Request()
	if err != nil {
		return nil, err
	}
	if in.RequestId != "" {
		request.Replay = &registry.Replay{Key: signalKey + in.RequestId}
	}
	if finished := jobs.CheckReceives(&record); finished != nil {
		// The first request may be what has finished the job.
		log, err := readLog(ctx, s.node, &record)
		if errors.Is(err, registry.ErrLifeEnded) {
			return s.SignalJob(ctx, in)
		} else if err != nil {
			return nil, err
		}
		// Only the state machine knows the request IDs of earlier generations. It rejects any other.
		continuedAsNew := slices.ContainsFunc(record.PastLives, func(past registry.PastLife) bool { return past.AsNew })
		if request.Replay == nil || !continuedAsNew && !log.has(func(e *registry.ProcessEvent) bool { return e.ReplayKey == request.Replay.Key }) {
			return nil, finished
		}
	}
	switch _, err = s.node.AppendEvent(ctx, in.JobId, request, nil); registry.CodeOf(err) {
	case registry.CodeAlreadyExists: // an earlier generation has read it
		err = nil
	case registry.CodeReplayConflict:
		err = registry.Errorf(registry.CodeReplayConflict, registry.Fields{ProcessID: in.JobId},
			"job `%s` got another signal with the request ID `%s`: use a new ID for each signal", in.JobId, in.RequestId)
	}
	return new(pb.SignalJobResponse), err
}

func checkRequestID(id string) error {
	if id == "" {
		return nil
	}
	return rules.ValidateID("request_id", id)
}

// AnswerJob implements [pb.JobsServer].
func (s *Service) AnswerJob(ctx context.Context, in *pb.AnswerJobRequest) (*pb.AnswerJobResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	value := orNull(in.Value)
	if err := cmp.Or(rules.ValidateString("name", in.Name), registry.CheckJSON("value", value), checkRequestID(in.RequestId)); err != nil {
		return nil, err
	}
	record, err := s.readJob(ctx, in.JobId)
	if err != nil {
		return nil, err
	}
	j, release, err := s.openQuestions(ctx, &record)
	defer release()
	if errors.Is(err, registry.ErrLifeEnded) {
		return s.AnswerJob(ctx, in)
	} else if err != nil {
		return nil, err
	}
	once := numberFrom(cmp.Or(in.RequestId, rand.Text()))
	for _, number := range j.closedWith(journal.Closing(0, value, once).Value) {
		if cmp.Or(in.Number, number) == number {
			return &pb.AnswerJobResponse{Number: number}, nil
		}
	}
	if err := jobs.CheckReceives(&record); err != nil {
		return nil, err
	}
	number, err := chooseQuestion(in, j.OpenQuestions())
	if err != nil {
		return nil, err
	}
	release() // a write may wait for a stalled disk
	request, err := journal.Closing(number, value, once).Request()
	if err == nil {
		_, err = s.node.AppendEvent(ctx, in.JobId, request, nil)
	}
	switch registry.CodeOf(err) {
	case registry.CodeAlreadyExists: // an earlier generation has got this answer
		err = nil
	case registry.CodeReplayConflict:
		err = errClosed(in.JobId)
	}
	return &pb.AnswerJobResponse{Number: number}, err
}

// chooseQuestion includes expired questions, or a late answer without a number would go to another one.
func chooseQuestion(in *pb.AnswerJobRequest, open []journal.OpenQuestion) (number uint64, err error) {
	open = slices.DeleteFunc(open, func(q journal.OpenQuestion) bool {
		return in.Number != 0 && q.Number != in.Number || in.Name != "" && q.Name != in.Name
	})
	switch len(open) {
	case 0:
		return 0, errClosed(in.JobId)
	case 1:
		return open[0].Number, nil
	}
	var names []string
	for _, q := range open[:min(len(open), registry.MaxPreviewed)] {
		names = append(names, fmt.Sprintf("%q (number %d)", q.Name, q.Number))
	}
	return 0, invalid("name", "job `%s` has %d open questions, so give a name or number: %s", in.JobId, len(open), strings.Join(names, ", "))
}

func errClosed(jobID string) error {
	return registry.Errorf(registry.CodeReplayConflict, registry.Fields{ProcessID: jobID}, "job `%s`: %v", jobID, jobs.ErrQuestionClosed)
}

// numberFrom hashes a text to a number that every language reads exactly.
func numberFrom(text string) uint64 {
	sum := sha256.Sum256([]byte(text))
	return 1 + binary.BigEndian.Uint64(sum[:])%journal.MaxQuestionNumber
}

// CancelJob implements [pb.JobsServer].
func (s *Service) CancelJob(ctx context.Context, in *pb.CancelJobRequest) (*pb.CancelJobResponse, error) {
	if err := cmp.Or(rules.ValidateID("job_id", in.JobId), rules.ValidateString("reason", in.Reason)); err != nil {
		return nil, err
	}
	_, err := s.node.AppendEvent(registry.WithoutLocks(ctx), in.JobId, registry.CancelRequest(in.JobId, &in.Reason), nil)
	return new(pb.CancelJobResponse), err
}
