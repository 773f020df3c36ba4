package node

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// breakKit is the URL of the `holdfast break` chaos run that started this node, or empty.
type breakKit string

// clock returns the clock that the run controls. Outside a run it returns nil, the system clock.
func (k breakKit) clock() cluster.Clock {
	if k == "" {
		return nil
	}
	return kitClock{cluster.SystemClock(), string(k)}
}

type kitClock struct {
	cluster.Clock
	url string
}

func (c kitClock) WallMs() uint64 {
	return c.Clock.WallMs() + uint64(probe.ClockOffset(c.url).Milliseconds())
}

// observer returns an interceptor that reports client calls to the run, or nil outside a run.
func (k breakKit) observer() grpc.UnaryServerInterceptor {
	if k == "" {
		return nil
	}
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		caller := ""
		if from, ok := peer.FromContext(ctx); ok && from.Addr != nil {
			caller = from.Addr.String()
		}
		switch request.(type) {
		case *pb.ClaimNextRequest, *pb.PollJobsRequest:
			probe.Send(string(k), probe.Report{Event: probe.Asked, Peer: caller})
		}
		if isLockCall(request) {
			probe.Send(string(k), probe.Report{Event: probe.LockCalled, Peer: caller})
		}
		answer, err := handle(ctx, request)
		if reports := append(reportsOf(request, answer, err), jobReportsOf(request, answer, err)...); len(reports) > 0 {
			for i := range reports {
				reports[i].Peer = caller
			}
			probe.Send(string(k), reports...)
		}
		return answer, err
	}
}

// isLockCall reports whether a request shows that its caller still waits for a lock or observes one.
// A holder shows that by its renewals.
func isLockCall(request any) bool {
	switch m := request.(type) {
	case *pb.AcquireLockRequest, *pb.ClaimProcessLeaseRequest, *pb.ReclaimProcessLeaseRequest,
		*pb.GetProcessLeaseRequest, *pb.ListLocksRequest, *pb.AwaitLockChangesRequest:
		return true
	case *pb.BatchRequest:
		return slices.ContainsFunc(m.GetOperations(), func(o *pb.BatchOperation) bool { return o.GetClaimProcessLease() != nil })
	}
	return false
}

// reportsOf describes the effects of a call on jobs and leases.
func reportsOf(request, answer any, err error) (reports []probe.Report) {
	if err != nil {
		if refusal, ok := wire.ErrorFromStatus(err); ok && refusal.Code == registry.CodeFenced {
			return []probe.Report{{Event: probe.Refused, Job: refusal.Fields.ProcessID}}
		}
		return nil
	}
	switch m := request.(type) {
	case *pb.BatchRequest:
		for i, operation := range m.GetOperations() {
			operation.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, inner protoreflect.Value) bool {
				reports = append(reports, reportsOf(inner.Message().Interface(), answer.(*pb.BatchResponse).GetAnswers()[i], nil)...)
				return true
			})
		}
	case *pb.RegisterProcessRequest:
		reports = append(reports, probe.Report{Event: probe.Submitted, Job: m.GetRegistration().GetId()})
	case *pb.SimilarRegistration:
		reports = append(reports, probe.Report{Event: probe.Submitted, Job: m.GetId()})
	case *pb.ClaimNextRequest:
		claims, _ := wire.ClaimNextResult(answer.(*pb.ClaimNextResponse)) // a node has encoded it
		for _, claim := range claims {
			reports = append(reports, granted(wire.ProcessLeaseToPB(claim.Lease), claim.Record.Identity.Kind, m.GetTtlMs()))
		}
	case *pb.ClaimProcessLeaseRequest, *pb.ReclaimProcessLeaseRequest:
		if lease := acquired(answer); lease != nil {
			reports = append(reports, granted(lease, "", m.(interface{ GetTtlMs() uint64 }).GetTtlMs()))
		}
	case *pb.AcquireLockRequest:
		if lease := answer.(*pb.AcquireLockResponse).GetOutcome().GetAcquired(); lease != nil {
			reports = append(reports, granted(lease, "", m.GetTtlMs()))
		}
	case *pb.RenewProcessLeaseRequest:
		reports = append(reports, probe.Report{Event: probe.Renewed, Job: m.GetLease().GetProcessId(), LeaseToken: m.GetLease().GetLeaseToken(), TTLMs: m.GetTtlMs()})
	case *pb.FinishProcessesRequest:
		for i, end := range m.GetEnds() {
			if slices.ContainsFunc(answer.(*pb.FinishProcessesResponse).GetRefused(), func(r *pb.RefusedEnd) bool { return r.GetIndex() == uint64(i) }) {
				reports = append(reports, probe.Report{Event: probe.Refused, Job: end.GetProcessId()})
			} else {
				reports = append(reports, probe.Report{Event: probe.Released, Job: end.GetProcessId(), LeaseToken: end.GetFence().GetLeaseToken()})
			}
		}
	case *pb.AppendEventRequest:
		reports = append(reports, wrote(m, m.GetRequest().GetEventType()))
	case *pb.AppendEventsRequest:
		for i, result := range answer.(*pb.AppendEventsResponse).GetResults() {
			if item := m.GetAppends()[i]; result.GetRefusal() == nil { // the client repeats the others singly
				reports = append(reports, wrote(item, item.GetEventType()))
			}
		}
	case *pb.RequestProcessAbandonRequest: // needs no lease
	case interface {
		GetCompletion() *pb.ProcessLeaseCompletion
	}:
		reports = append(reports, probe.Report{Event: probe.Released, Job: m.GetCompletion().GetProcessId(), LeaseToken: m.GetCompletion().GetLeaseToken()})
	case fencedWrite:
		reports = append(reports, wrote(m, ""))
	}
	return reports
}

type fencedWrite interface {
	GetProcessId() string
	GetFence() *pb.Fence
}

func wrote(write fencedWrite, eventType string) probe.Report {
	return probe.Report{Event: probe.Wrote, Job: write.GetProcessId(), FencingToken: write.GetFence().GetFencingToken(), Name: eventType}
}

func granted(lease *pb.ProcessLease, kind string, ttlMs uint64) probe.Report {
	return probe.Report{
		Event: probe.Granted, Job: lease.GetProcessId(), FencingToken: lease.GetFencingToken(), LeaseToken: lease.GetLeaseToken(),
		Name: kind, TTLMs: ttlMs, HostID: lease.GetOwner().GetLiveness().GetHostId(),
	}
}

// acquired returns the lease in a claim response, standalone or in a batch.
func acquired(answer any) *pb.ProcessLease {
	if inBatch, ok := answer.(*pb.BatchAnswer); ok {
		return inBatch.GetClaim().GetAcquired()
	}
	return answer.(interface {
		GetOutcome() *pb.ProcessLeaseClaimOutcome
	}).GetOutcome().GetAcquired()
}

// jobReportsOf is reportsOf for the Jobs service.
func jobReportsOf(request, answer any, err error) (reports []probe.Report) {
	if err != nil {
		return nil
	}
	// held reports the end of an attempt, and returns whether it still runs.
	held := func(lease *pb.JobLease, status *pb.JobAttemptStatus) bool {
		switch status.GetState() {
		case pb.JobAttemptState_JOB_ATTEMPT_STATE_SUSPENDED, pb.JobAttemptState_JOB_ATTEMPT_STATE_ENDED:
			reports = append(reports, probe.Report{Event: probe.Released, Job: lease.JobId, LeaseToken: lease.Token})
		case pb.JobAttemptState_JOB_ATTEMPT_STATE_LOST:
			if _, beats := request.(*pb.HeartbeatJobsRequest); !beats {
				reports = append(reports, probe.Report{Event: probe.Refused, Job: lease.JobId})
			}
		}
		return status.GetState() == pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING
	}
	switch m := request.(type) {
	case *pb.SubmitJobsRequest:
		for _, job := range answer.(*pb.SubmitJobsResponse).Jobs {
			reports = append(reports, probe.Report{Event: probe.Submitted, Job: job.Id})
		}
		for _, outcome := range answer.(*pb.SubmitJobsResponse).Outcomes {
			if outcome.Job != nil {
				reports = append(reports, probe.Report{Event: probe.Submitted, Job: outcome.Job.Id})
			}
		}
	case *pb.PollJobsRequest:
		for _, attempt := range answer.(*pb.PollJobsResponse).Attempts {
			lease := &pb.ProcessLease{ProcessId: attempt.Lease.JobId, LeaseToken: attempt.Lease.Token, FencingToken: attempt.Lease.FencingToken}
			reports = append(reports, granted(lease, attempt.Kind, m.LeaseMs))
		}
	case *pb.HeartbeatJobsRequest:
		for i, status := range answer.(*pb.HeartbeatJobsResponse).Statuses {
			if held(m.Leases[i], status) && m.LeaseMs > 0 {
				reports = append(reports, probe.Report{Event: probe.Renewed, TTLMs: m.LeaseMs})
			}
		}
	case *pb.AdvanceJobsRequest:
		for i, status := range answer.(*pb.AdvanceJobsResponse).Statuses {
			lease := m.Attempts[i].Lease
			for _, call := range status.Recorded {
				if call.ChildId != nil {
					reports = append(reports, probe.Report{Event: probe.Submitted, Job: *call.ChildId})
				}
				reports = append(reports, probe.Report{Event: probe.Wrote, Job: lease.JobId, FencingToken: lease.FencingToken, Name: rules.EventStep})
			}
			held(lease, status)
		}
	case *pb.FinishJobsRequest:
		for i, status := range answer.(*pb.FinishJobsResponse).Statuses {
			held(m.Attempts[i].Lease, status)
		}
	}
	return reports
}
