package jobapi

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// BeginUpload implements [pb.JobsServer].
func (s *Service) BeginUpload(ctx context.Context, in *pb.BeginUploadRequest) (*pb.BeginUploadResponse, error) {
	id, err := s.values.BeginUpload(ctx, registry.LargeValue{Size: in.Size, SHA256: in.Sha256})
	return &pb.BeginUploadResponse{UploadId: id}, err
}

func largeValueOf(m *pb.LargeValue) *registry.LargeValue {
	return &registry.LargeValue{Size: m.GetSize(), SHA256: m.GetSha256(), Receipt: m.GetReceipt()}
}

// inlineOrStored returns a value of a job as JSON, or else where a client can read it.
func inlineOrStored(job *registry.ProcessRecord, entry string, inline registry.JSON, large *registry.LargeValue) (registry.JSON, *pb.StoredValue) {
	if large == nil {
		return orNull(inline), nil
	}
	return nil, &pb.StoredValue{Location: &pb.JobValueLocation{JobId: job.ID, Entry: entry, Generation: job.Life}, Size: large.Size, Sha256: large.SHA256}
}

func inputOf(job *registry.ProcessRecord) (registry.JSON, *pb.StoredValue) {
	return inlineOrStored(job, registry.EntryInput, journal.Input(job.Input), job.LargeInput)
}

// resultOf returns the result of a job that has completed.
func resultOf(job *registry.ProcessRecord) (registry.JSON, *pb.StoredValue) {
	return inlineOrStored(job, registry.EntryResult, job.Status.AwaitOutput.Value, job.LargeResult)
}

// offload uploads what a worker has not: a result that only just exceeds the limit with the rest of its
// entry, and the job's own copy of a detached child's large result.
func (d *advance) offload(ctx context.Context, entry *journal.Entry) (err error) {
	var large registry.LargeValue
	switch {
	case entry.Kind == journal.KindJoined && entry.Large != nil:
		result := registry.ValueLocation{ProcessID: d.replay.Start(entry.Path).Child, Entry: registry.EntryResult}
		err = d.unlocked(func() (err error) {
			large, err = d.values.Copy(ctx, result)
			return err
		})
	case entry.Large == nil && entry.NeedsValueStore():
		err = d.unlocked(func() (err error) {
			large, err = d.values.Store(ctx, entry.Value)
			return err
		})
	default:
		return nil
	}
	switch {
	case err == nil:
		entry.SetLarge(large)
	case journal.NeverStored(err):
		err = jobs.Fatal(rules.FailureOutput, "the result of %q cannot be stored: %v", entry.Path, err)
	case registry.CodeOf(err) == registry.CodeCorrupt, registry.CodeOf(err) == registry.CodeNotFound:
		err = &jobs.Failure{Code: rules.FailureValueLost, Message: err.Error()}
	}
	return err
}
