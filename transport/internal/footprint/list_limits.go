package footprint

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// longList is the length up to which every list is decoded. It is the highest of the limits, and
// costs a few megabytes. Validation rejects a shorter list, and can say more about it.
const longList = rules.MaxWaits

// listLimit repeats what validation does with a list that is too long.
type listLimit struct {
	most int
	code registry.Code
}

// listLimits has the lists that have a limit. The others are bounded by [MaxBytes]. [Of] leaves lists of
// scalars to validation, because they are slow to decode only from JSON.
var listLimits = map[protoreflect.FullName]listLimit{
	"holdfast.v1.AcquirePermitsRequest.requests":    {registry.MaxPermits, registry.CodeTooLarge},
	"holdfast.v1.AdvanceJobsRequest.attempts":       {rules.MaxAttempts, registry.CodeTooLarge},
	"holdfast.v1.AppendEventsRequest.appends":       {registry.MaxAppends, registry.CodeTooLarge},
	"holdfast.v1.AwaitJobsRequest.job_ids":          {rules.MaxAwaited, registry.CodeTooLarge},
	"holdfast.v1.BatchRequest.operations":           {registry.MaxBatchOperations, registry.CodeTooLarge},
	"holdfast.v1.Budget.amounts":                    {registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.ChildWait.process_ids":             {registry.MaxChildren, registry.CodeTooLarge},
	"holdfast.v1.ClaimNextRequest.handler_versions": {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.ClaimNextRequest.kinds":            {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.ClaimNextRequest.workflows":        {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.CreateTokenRequest.kind_prefixes":  {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.CreateTokenRequest.kinds":          {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.FinishJobsRequest.attempts":        {rules.MaxAttempts, registry.CodeTooLarge},
	"holdfast.v1.FinishProcessesRequest.ends":       {registry.MaxEnds, registry.CodeTooLarge},
	"holdfast.v1.HeartbeatJobsRequest.leases":       {rules.MaxLeases, registry.CodeTooLarge},
	"holdfast.v1.JobAdvance.on_suspend":             {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobAdvance.records":                {rules.MaxRecords, registry.CodeInvalidArgument},
	"holdfast.v1.JobAdvance.trace":                  {rules.MaxTraceEvents, registry.CodeInvalidArgument},
	"holdfast.v1.JobAdvance.waits":                  {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobFinish.undelivered":             {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobPermit.estimate":                {registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.JobPermit.limit_keys":              {registry.MaxLimitKeys, registry.CodeTooLarge},
	"holdfast.v1.JobPrompt.approvers":               {rules.MaxApprovers, registry.CodeInvalidArgument},
	"holdfast.v1.JobRecord.delivered":               {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobRecord.undelivered":             {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobSettlement.usage":               {2 * registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.JobSpec.budget":                    {registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.JobSpec.labels":                    {registry.MaxLabels, registry.CodeInvalidArgument},
	"holdfast.v1.JobSpec.limit_keys":                {registry.MaxLimitKeys, registry.CodeInvalidArgument},
	"holdfast.v1.JobStreamWrite.texts":              {registry.MaxStreamWrites, registry.CodeTooLarge},
	"holdfast.v1.JobTurns.calls":                    {rules.MaxCallTexts, registry.CodeInvalidArgument},
	"holdfast.v1.JobTurns.inputs":                   {rules.MaxInputs, registry.CodeInvalidArgument},
	"holdfast.v1.JobWaitChanges.added":              {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobWaitChanges.rejected":           {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobWaitChanges.removed":            {rules.MaxWaits, registry.CodeInvalidArgument},
	"holdfast.v1.JobWorker.handler_versions":        {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.JobWorker.kinds":                   {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.JobWorker.workflows":               {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.KindList.kinds":                    {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.LimitKeys.keys":                    {registry.MaxLimitKeys, registry.CodeTooLarge},
	"holdfast.v1.NeededStepsRequest.steps":          {registry.MaxOutboxRows, registry.CodeTooLarge},
	"holdfast.v1.OutboxDelivery.rows":               {registry.MaxOutboxRows, registry.CodeTooLarge},
	"holdfast.v1.OutboxRow.after":                   {rules.MaxPredecessors, registry.CodeInvalidArgument},
	"holdfast.v1.Parking.children":                  {registry.MaxChildWaits, registry.CodeTooLarge},
	"holdfast.v1.Parking.event_types":               {registry.MaxParkedEventTypes, registry.CodeTooLarge},
	"holdfast.v1.Parking.questions":                 {registry.MaxParkedNames, registry.CodeTooLarge},
	"holdfast.v1.Parking.signals":                   {registry.MaxParkedNames, registry.CodeTooLarge},
	"holdfast.v1.PermitRequest.estimate":            {registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.PermitRequest.limit_keys":          {registry.MaxLimitKeys, registry.CodeTooLarge},
	"holdfast.v1.ProcessListFilter.labels":          {registry.MaxLabels, registry.CodeTooLarge},
	"holdfast.v1.ProcessPolicy.labels":              {registry.MaxLabels, registry.CodeTooLarge},
	"holdfast.v1.ProcessRegistration.event_types":   {registry.MaxEventTypes, registry.CodeTooLarge},
	"holdfast.v1.ProcessRegistration.limit_keys":    {registry.MaxLimitKeys, registry.CodeTooLarge},
	"holdfast.v1.QuestionFilter.labels":             {registry.MaxLabels, registry.CodeTooLarge},
	"holdfast.v1.RaiseBudgetRequest.add":            {registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.ReclaimJobsRequest.dead":           {rules.MaxHolders, registry.CodeTooLarge},
	"holdfast.v1.ReportWorkerRequest.kinds":         {registry.MaxClaimKinds, registry.CodeTooLarge},
	"holdfast.v1.Rerun.names":                       {registry.MaxRerunNames, registry.CodeTooLarge},
	"holdfast.v1.ScheduleJobsRequest.schedules":     {rules.MaxDeclared, registry.CodeTooLarge},
	"holdfast.v1.ScheduleSpec.jobs":                 {registry.MaxScheduledJobs, registry.CodeTooLarge},
	"holdfast.v1.Selector.Template.fields":          {registry.MaxSelectorsPerEventType, registry.CodeTooLarge},
	"holdfast.v1.SubmitJobsRequest.jobs":            {rules.MaxSubmitted, registry.CodeTooLarge},
	"holdfast.v1.UnitRates.rates":                   {registry.MaxUnits, registry.CodeTooLarge},
	"holdfast.v1.UpdateProcessRequest.event_types":  {registry.MaxEventTypes, registry.CodeTooLarge},
	"holdfast.v1.WriteStreamsRequest.writes":        {registry.MaxStreamWrites, registry.CodeTooLarge},
}

func checkLength(list protoreflect.FieldDescriptor, length int) *registry.Error {
	if length <= longList {
		return nil
	}
	limit, ok := listLimits[list.FullName()]
	if !ok {
		return nil
	}
	fields := registry.Fields{Field: string(list.Name())}
	if limit.code == registry.CodeTooLarge {
		fields.Limit, fields.Value = new(uint64(limit.most)), new(uint64(length))
	}
	return registry.Errorf(limit.code, fields, "%s has %d entries, more than the %d allowed", list.Name(), length, limit.most)
}
