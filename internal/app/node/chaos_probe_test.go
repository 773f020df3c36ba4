package node

import (
	"reflect"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func TestTheKitHearsOfEachOperationOfABatchAndOfRefusals(t *testing.T) {
	lease := &pb.ProcessLease{ProcessId: "a", LeaseToken: "l", FencingToken: 7}
	batch := &pb.BatchRequest{Operations: []*pb.BatchOperation{
		{Operation: &pb.BatchOperation_ClaimProcessLease{ClaimProcessLease: &pb.ClaimProcessLeaseRequest{TtlMs: 5}}},
		{Operation: &pb.BatchOperation_CompleteProcess{CompleteProcess: &pb.CompleteProcessRequest{ProcessId: "a"}}},
		{Operation: &pb.BatchOperation_Park{Park: &pb.ParkRequest{Completion: &pb.ProcessLeaseCompletion{ProcessId: "a", LeaseToken: "l"}}}},
	}}
	answers := &pb.BatchResponse{Answers: []*pb.BatchAnswer{{Claim: &pb.ProcessLeaseClaimOutcome{Outcome: &pb.ProcessLeaseClaimOutcome_Acquired{Acquired: lease}}}, {}, {}}}
	fenced := wire.ErrorToStatus(registry.Errorf(registry.CodeFenced, registry.Fields{ProcessID: "b"}, "late"))
	got := append(reportsOf(batch, answers, nil), reportsOf(batch, nil, fenced)...)
	want := []probe.Report{
		{Event: probe.Granted, Job: "a", LeaseToken: "l", FencingToken: 7, TTLMs: 5},
		{Event: probe.Wrote, Job: "a"},
		{Event: probe.Released, Job: "a", LeaseToken: "l"},
		{Event: probe.Refused, Job: "b"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

func TestReportsOf_Locks(t *testing.T) {
	lease := &pb.ProcessLease{ProcessId: "gpus/slot-1", LeaseToken: "l", FencingToken: 7}
	acquire := &pb.AcquireLockRequest{Name: "gpus", TtlMs: 5}
	got := reportsOf(acquire, &pb.AcquireLockResponse{Outcome: &pb.LockOutcome{Holder: lease}}, nil)
	got = append(got, reportsOf(acquire, &pb.AcquireLockResponse{Outcome: &pb.LockOutcome{Acquired: lease}}, nil)...)
	got = append(got, reportsOf(&pb.RenewProcessLeaseRequest{Lease: lease, TtlMs: 6}, nil, nil)...)
	want := []probe.Report{
		{Event: probe.Granted, Job: "gpus/slot-1", LeaseToken: "l", FencingToken: 7, TTLMs: 5},
		{Event: probe.Renewed, Job: "gpus/slot-1", LeaseToken: "l", TTLMs: 6},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
	if !isLockCall(acquire) || !isLockCall(new(pb.AwaitLockChangesRequest)) || isLockCall(new(pb.BatchRequest)) {
		t.Error("waiting and observing, and nothing else, must show that a worker is alive")
	}
}

func TestJobReportsOf_IndependentSubmissions(t *testing.T) {
	response := &pb.SubmitJobsResponse{Outcomes: []*pb.JobOutcome{{Error: new(pb.ErrorDetail)}, {Job: &pb.Job{Id: "a"}}}}
	got := jobReportsOf(&pb.SubmitJobsRequest{Independent: true}, response, nil)
	if !reflect.DeepEqual(got, []probe.Report{{Event: probe.Submitted, Job: "a"}}) {
		t.Errorf("got %+v", got)
	}
}
