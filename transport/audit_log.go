package transport

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// auditLog records who changed what, without payloads or secrets. By default it logs only writes by
// operators and people, raises of budgets, releases of held jobs and writes that were denied. Workers write
// thousands of times a second, and the registry already records what they did.
type auditLog struct {
	logger *slog.Logger
	// all logs every write.
	all bool
	// hold is nil if the backend cannot hold jobs.
	hold jobHolder

	mu sync.Mutex
	// began is the start of the window that counts covers.
	began  time.Time
	counts map[auditedWrites]int
}

// jobHolder is implemented by a [Backend] that can hold all jobs after a restore.
type jobHolder interface{ HoldsJobs() bool }

// auditedWrites identifies the writes of one caller through one method.
type auditedWrites struct{ caller, method string }

// Each caller and method may log auditLines lines per auditSpan. Further writes are only counted,
// so that an application with operator credentials cannot flood the log.
const (
	auditLines = 60
	auditSpan  = time.Minute
)

func (l *auditLog) record(caller *registry.Caller, request any, fullMethod string, err error) {
	write := auditedWrites{caller.Name, fullMethod[strings.LastIndexByte(fullMethod, '/')+1:]}
	level := slog.LevelDebug
	// Registering an archive changes what the whole cluster retains, whoever does it.
	administrative := caller.Role == registry.RoleOperator || fullMethod == pb.Registry_RegisterArchive_FullMethodName
	required := (rules.IsPerson(caller) || l.requires(request)) && mayBeApplied(err)
	if l.all || required || l.count(write, administrative || rules.IsPerson(caller) || registry.CodeOf(err) == registry.CodePermissionDenied) {
		level = slog.LevelInfo
	}
	if !l.logger.Enabled(context.Background(), level) {
		return
	}
	fields := []any{"caller", write.caller, "method", write.method}
	if m, ok := request.(proto.Message); ok {
		fields = append(fields, subjectOf(m.ProtoReflect())...)
	}
	if m, ok := request.(interface{ GetReason() string }); ok {
		fields = append(fields, "reason", m.GetReason())
	}
	switch m := request.(type) {
	case *pb.ContinueProcessRequest:
		fields = append(fields, "how", m.GetHow().String())
	case *pb.StartBulkRequest:
		fields = append(fields, "bulk", m.GetSpec().String())
	case *pb.SetBulkStateRequest:
		fields = append(fields, "state", registry.BulkState(m.GetState()))
	case *pb.PruneProcessesRequest:
		fields = append(fields, "filter", m.GetFilter().String())
	case *pb.RevokePersonRequest:
		fields = append(fields, "block", m.GetBlock())
	case *pb.SetLimitRequest:
		fields = append(fields, "limit", m.GetLimit().String())
	case *pb.UpdateProcessRequest:
		if keys := m.GetLimitKeys(); keys != nil {
			fields = append(fields, "limit_keys", strings.Join(keys.GetKeys(), ","))
		}
	case *pb.RaiseBudgetRequest:
		_, add, requestID, _ := wire.RaiseBudgetArguments(m)
		fields = append(fields, "add", rules.DescribeAmounts(add), "request_id", requestID)
	}
	// A rejected request may contain strings of any length.
	for i, field := range fields {
		if text, ok := field.(string); ok {
			fields[i] = text[:min(len(text), registry.MaxStringBytes)]
		}
	}
	if err != nil {
		fields = append(fields, "refused", registry.CodeOf(err).String())
	}
	l.logger.Log(context.Background(), level, "write", fields...)
}

func mayBeApplied(err error) bool {
	return err == nil || registry.CodeOf(err) == registry.CodeOutcomeUnknown
}

// requires reports whether a request raises a budget or would release a held job. The log must
// omit none of those: a budget records only its latest raises, and a job does not record its release.
func (l *auditLog) requires(request any) bool {
	switch m := request.(type) {
	case *pb.RaiseBudgetRequest:
		return true
	case *pb.UpdateProcessRequest:
		// Reading the job first would not show whether it is held when the update is applied.
		keys := m.GetLimitKeys()
		return keys != nil && !slices.Contains(keys.GetKeys(), rules.HoldKey) && l.hold != nil && l.hold.HoldsJobs()
	}
	return false
}

// recordBatchedReleases gives each release in a batch a line that names its job.
func (l *auditLog) recordBatchedReleases(caller *registry.Caller, request any, err error) {
	batch, _ := request.(*pb.BatchRequest)
	for _, operation := range batch.GetOperations() {
		if update := operation.GetUpdateProcess(); l.requires(update) && mayBeApplied(err) {
			l.record(caller, update, pb.Registry_Batch_FullMethodName, err)
		}
	}
}

// recordDeniedJobs records the denials inside a successful response to independent submissions.
func (l *auditLog) recordDeniedJobs(caller *registry.Caller, request, response any) {
	submitted, _ := response.(*pb.SubmitJobsResponse)
	for i, outcome := range submitted.GetOutcomes() {
		if outcome.Error.GetCode() == pb.ErrorCode_ERROR_CODE_PERMISSION_DENIED {
			l.record(caller, request.(*pb.SubmitJobsRequest).GetJobs()[i], pb.Jobs_SubmitJobs_FullMethodName, wire.ErrorFromPB(outcome.Error))
		}
	}
}

// count reports whether a write should be logged. The first write after a window also logs how many
// lines that window suppressed.
func (l *auditLog) count(write auditedWrites, matters bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.Sub(l.began) >= auditSpan {
		for earlier, count := range l.counts {
			if count > auditLines {
				l.logger.Info("more writes", "caller", earlier.caller, "method", earlier.method, "count", count-auditLines, "since", l.began)
			}
		}
		l.began, l.counts = now, make(map[auditedWrites]int)
	}
	if !matters {
		return false
	}
	l.counts[write]++
	return l.counts[write] <= auditLines
}
