package jobapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// RetryJob implements [pb.JobsServer].
func (s *Service) RetryJob(ctx context.Context, in *pb.RetryJobRequest) (*pb.RetryJobResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	if err := cmp.Or(rules.ValidateString("reason", in.Reason), checkRequestID(in.RequestId)); err != nil {
		return nil, err
	}
	job, err := s.readJob(ctx, in.JobId)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(cmp.Or(in.RequestId, rand.Text())))
	key := "retry:" + hex.EncodeToString(sum[:16])
	noted := &notedRetry{Node: s.node, key: key, reason: in.Reason}
	if out, err := s.earlierResponse(ctx, &job, noted); out != nil || err != nil {
		return out, err
	}
	retry := jobs.Retry{
		Registry: noted, Register: noted.register, CopyInput: s.copyInput, UnreadSignals: s.unreadSignals,
		Again: in.Again, IncludeOnce: in.IncludeOnce, Suffix: hex.EncodeToString(sum[:4]),
	}
	retried, err := retry.Do(ctx, in.JobId)
	if err != nil {
		return nil, err
	}
	out := &pb.RetryJobResponse{Job: jobOf(&retried.Job), Warnings: retried.Warnings}
	out.Job.Duplicate = retried.Needless || retried.CopyID != "" && retried.CopyID != retried.Job.ID
	return out, nil
}

func (s *Service) copyInput(ctx context.Context, job *registry.ProcessRecord) (registry.LargeValue, error) {
	input, err := s.values.Copy(ctx, registry.ValueLocation{ProcessID: job.ID, Entry: registry.EntryInput})
	if err == nil && input.SHA256 != job.LargeInput.SHA256 {
		err = registry.Errorf(registry.CodeLifeEnded, registry.Fields{ProcessID: job.ID}, "job `%s` was replaced while its input was read: try again", job.ID)
	}
	return input, err
}

func (s *Service) unreadSignals(ctx context.Context, job *registry.ProcessRecord) ([]*journal.Entry, error) {
	log, err := readLog(ctx, s.node, job)
	if err != nil {
		return nil, err
	}
	j, release, err := s.openForClient(ctx, job, log)
	defer release()
	if err != nil {
		return nil, err
	}
	return j.UnreadSignals(nil), nil
}

// earlierResponse returns nil unless the request has been applied before. The job that it has started may
// have failed since, and must not be copied by a repeat. The copy of a completed job needs no such
// search, because its ID follows from the request's.
func (s *Service) earlierResponse(ctx context.Context, job *registry.ProcessRecord, noted *notedRetry) (*pb.RetryJobResponse, error) {
	family, err := jobs.FamilyOf(ctx, noted, job)
	if err != nil {
		return nil, err
	}
	for _, member := range family.Members {
		log, err := readLog(ctx, s.node, &member)
		if errors.Is(err, registry.ErrLifeEnded) {
			continue
		} else if err != nil {
			return nil, err
		}
		for event := range log.Events() {
			if event.ReplayKey == noted.key {
				var note retryNote
				err := json.Unmarshal(event.Payload, &note)
				return &pb.RetryJobResponse{Job: jobOf(&member), Warnings: note.Warnings}, err
			}
		}
	}
	return nil, nil
}

// retryNote is the payload of the event that records a request.
type retryNote struct {
	Reason   string   `json:"reason,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// notedRetry adds an event that records the request to each write of a retry, atomically.
type notedRetry struct {
	*cluster.Node
	key, reason string
}

var _ jobs.CopyIndex = (*notedRetry)(nil)

// ListProcesses includes the kinds that the caller may not use, because a copy repeats their work too.
func (n *notedRetry) ListProcesses(ctx context.Context, filter registry.ProcessListFilter, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	if filter.IDPrefix == "" { // the retry is looking for children, and would read all copies too
		var spawned bool
		if err := n.Read(ctx, func(v fsm.View) { spawned = v.MayHaveSpawned(filter.CausedBy) }); err != nil || !spawned {
			return registry.Page[registry.ProcessRecord]{}, err
		}
	}
	options := registry.OptionsFrom(ctx)
	options.Caller = nil
	return n.Node.ListProcesses(registry.WithOptions(ctx, options), filter, page)
}

// DecisiveCopies implements [jobs.CopyIndex].
func (n *notedRetry) DecisiveCopies(ctx context.Context, job *registry.ProcessRecord, originalID string) (copies []registry.ProcessRecord, ok bool, err error) {
	err = n.Read(ctx, func(v fsm.View) {
		ok = !v.CopiesHaveChildren(originalID)
		ids := append(v.DecisiveCopies(originalID, job.Identity.Kind, n.key), job.ID)
		slices.Sort(ids)
		for _, id := range slices.Compact(ids) {
			if record := v.Process(id); record != nil && id != originalID {
				record.View = &registry.ProcessView{RanOnce: v.RanOnce(id)} // a retry reads nothing else of it
				copies = append(copies, *record)
			}
		}
	})
	return copies, ok, err
}

func (n *notedRetry) UpdateProcess(ctx context.Context, id string, change registry.ProcessUpdate) (registry.ProcessRecord, error) {
	return n.write(ctx, id, operation.UpdateProcess{ProcessID: id, Change: change}, nil)
}

func (n *notedRetry) register(ctx context.Context, job registry.ProcessRegistration, warnings []string) (registry.ProcessRecord, error) {
	record, err := n.write(ctx, job.ID, operation.RegisterProcess{Registration: job}, warnings)
	if registry.CodeOf(err) == registry.CodeNotFound && job.Unique != nil { // it is merged, and so can have no event
		return n.RegisterProcess(ctx, job)
	}
	return record, err
}

func (n *notedRetry) write(ctx context.Context, id string, write registry.Operation, warnings []string) (registry.ProcessRecord, error) {
	payload, err := journal.Marshal(retryNote{Reason: n.reason, Warnings: warnings})
	if err != nil {
		return registry.ProcessRecord{}, err
	}
	note := registry.ProcessEventAppendRequest{EventType: registry.EventResumed, Payload: payload, Replay: &registry.Replay{Key: n.key}}
	answers, err := n.Batch(ctx, []registry.Operation{write, operation.AppendEvent{ProcessID: id, Request: note}})
	if err != nil {
		return registry.ProcessRecord{}, journal.Unbatched(err)
	}
	return *answers[0].Record, nil
}
