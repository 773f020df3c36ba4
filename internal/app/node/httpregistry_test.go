package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// httpRegistry is a client of the HTTP API, as somebody would write one who has
// read docs/spec/writing-a-client.md only.
type httpRegistry struct {
	url string
	// operations, if set, gets the requests instead of the node: those of a batch.
	operations *[]map[string]any
}

var (
	_ registry.Registry = httpRegistry{}
	_ registry.Queue    = httpRegistry{}
	_ registry.Batches  = httpRegistry{}
	_ registry.Sessions = httpRegistry{}
	_ registry.Fences   = httpRegistry{}
	_ registry.Locks    = httpRegistry{}
)

type args = map[string]any

var wordStart = regexp.MustCompile(`\B[A-Z]`)

// post calls a method, and retries as the Go client does while the node is overloaded. For example, a
// stall of the machine fails the clock check of a prune.
func post[T any](ctx context.Context, r httpRegistry, method string, request args) (T, error) {
	waiting, cancel := context.WithTimeout(ctx, nodetest.Patience)
	defer cancel()
	for failures := 1; ; failures++ {
		answer, err := postOnce[T](ctx, r, method, request)
		if registry.CodeOf(err) != registry.CodeOverloaded || !retry.Sleep(waiting, retry.Delay(registry.AsError(err), failures)) {
			return answer, err
		}
	}
}

// postOnce sends one request. Fields that are nil count as absent.
func postOnce[T any](ctx context.Context, r httpRegistry, method string, request args) (answer T, err error) {
	if r.operations != nil {
		name := strings.ToLower(wordStart.ReplaceAllString(method, "_$0"))
		*r.operations = append(*r.operations, args{name: request})
		return answer, nil
	}
	for name, value := range request {
		// Go would write another character instead.
		if text, ok := value.(string); ok && !utf8.ValidString(text) {
			return answer, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: name}, "%s is not valid UTF-8", name)
		}
	}
	options := registry.OptionsFrom(ctx)
	if options.ReadLevel == registry.Stale {
		request["read_level"] = "stale"
	}
	if stamp := options.Session; stamp != nil {
		request["session"] = args{"id": stamp.ID, "sequence": stamp.Sequence, "floor": stamp.Floor}
	}
	body, err := registry.MarshalJSONText(request)
	if err != nil {
		return answer, err
	}
	sent, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url+httpapi.Prefix+method, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	sent.Header.Set("Content-Type", "application/json")
	if options.WithoutLocks {
		sent.Header.Set("Holdfast-Accept", "without-locks")
	}
	response, err := http.DefaultClient.Do(sent)
	if err != nil {
		return answer, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "no answer: %v", err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return answer, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "half an answer: %v", err)
	}
	if options.Answer != nil {
		*options.Answer = answerInfo(response.Header.Get(httpapi.AnswerHeader))
	}
	if response.StatusCode == http.StatusOK {
		if err = json.Unmarshal(text, &answer); err != nil {
			err = fmt.Errorf("%s answered %s: %w", method, text, err)
		}
		return answer, err
	}
	var refusal registry.ErrorJSON
	if err := json.Unmarshal(text, &refusal); err != nil {
		return answer, fmt.Errorf("%s answered %s %s: %w", method, response.Status, text, err)
	}
	return answer, errorOf(refusal)
}

func errorOf(form registry.ErrorJSON) *registry.Error {
	code := registry.CodeByName(form.Code)
	return &registry.Error{Code: code, Message: form.Message, Fields: form.Fields, Unknown: code.Info().Definite && !form.Definite}
}

func answerInfo(header string) registry.AnswerInfo {
	var info struct {
		Revision      uint64 `json:"revision"`
		ClockMs       uint64 `json:"clock_ms"`
		LeaseTimeMs   uint64 `json:"lease_time_ms"`
		Term          uint64 `json:"term"`
		LeaderID      string `json:"leader_id"`
		LeaderAddr    string `json:"leader_addr"`
		LastContactMs uint64 `json:"last_contact_ms"`
		ClusterID     string `json:"cluster_id"`
		Word          uint64 `json:"word"`
		MembersHash   uint32 `json:"members_hash"`
	}
	if err := json.Unmarshal([]byte(header), &info); err != nil {
		return registry.AnswerInfo{}
	}
	return registry.AnswerInfo(info)
}

type none struct{}

// list has the members that a page of any list can have.
type list struct {
	Records       []registry.ProcessRecord           `json:"records"`
	Events        []registry.ProcessEvent            `json:"events"`
	Entries       []registry.ProcessHandleGrantEntry `json:"entries"`
	Grants        []registry.ProcessHandleGrant      `json:"grants"`
	Locks         []registry.LockStatus              `json:"locks"`
	NextPageToken string                             `json:"next_page_token"`
}

func pageOf(page registry.PageRequest) args { return args{"size": page.Size, "token": page.Token} }

func (r httpRegistry) DurabilityTier() registry.DurabilityTier {
	answer, _ := post[struct{ Tier registry.DurabilityTier }](context.Background(), r, "DurabilityTier", args{})
	return answer.Tier
}

func (r httpRegistry) RegisterProcess(ctx context.Context, registration registry.ProcessRegistration) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "RegisterProcess", args{"registration": registration})
}

func (r httpRegistry) SetExternalRef(ctx context.Context, id string, ref registry.ProcessExternalRef, fence *registry.Fence) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "SetExternalRef", args{"process_id": id, "ref": ref, "fence": fence})
}

func (r httpRegistry) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "GetProcess", args{"process_id": id})
}

func (r httpRegistry) ListProcesses(ctx context.Context, filter registry.ProcessListFilter, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	wanted := args{
		"waiting": filter.Waiting, "kind": filter.Kind, "id_prefix": filter.IDPrefix, "owner": filter.Owner, "caused_by": filter.CausedBy, "stuck": filter.Stuck, "code": filter.Code,
		"registered_since_ms": filter.RegisteredSinceMs, "registered_until_ms": filter.RegisteredUntilMs,
		"ended_since_ms": filter.EndedSinceMs, "ended_until_ms": filter.EndedUntilMs, "handler_version": filter.HandlerVersion, "key": filter.Key,
	}
	if filter.Status != 0 {
		wanted["status"] = filter.Status
	}
	if filter.Definition != nil {
		wanted["definition"] = filter.Definition
	}
	labels := args{}
	for _, label := range filter.Labels {
		labels[label.Key] = label.Value
	}
	wanted["labels"] = labels
	answer, err := post[list](ctx, r, "ListProcesses", args{"filter": wanted, "page": pageOf(page)})
	return registry.Page[registry.ProcessRecord]{Items: answer.Records, NextToken: answer.NextPageToken}, err
}

func (r httpRegistry) ListNonTerminal(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	answer, err := post[list](ctx, r, "ListNonTerminal", args{"page": pageOf(page)})
	return registry.Page[registry.ProcessRecord]{Items: answer.Records, NextToken: answer.NextPageToken}, err
}

func (r httpRegistry) CompleteProcess(ctx context.Context, id string, output registry.ProcessAwaitOutput, fence *registry.Fence) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "CompleteProcess", args{"process_id": id, "output": output, "fence": fence})
}

func (r httpRegistry) RecordFirstStarted(ctx context.Context, id string, started registry.ProcessStarted, fence *registry.Fence) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "RecordFirstStarted", args{"process_id": id, "started": started, "fence": fence})
}

func (r httpRegistry) RequestProcessAbandon(ctx context.Context, id string, request registry.AbandonRequest, fence *registry.Fence) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "RequestProcessAbandon", args{"process_id": id, "request": request, "fence": fence})
}

func (r httpRegistry) SetProcessWait(ctx context.Context, id string, wait registry.WaitState, fence *registry.Fence) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "SetProcessWait", args{"process_id": id, "wait": wait, "fence": fence})
}

func (r httpRegistry) ClearProcessWait(ctx context.Context, id string, fence *registry.Fence) (registry.ProcessRecord, error) {
	return post[registry.ProcessRecord](ctx, r, "ClearProcessWait", args{"process_id": id, "fence": fence})
}

func (r httpRegistry) PruneTerminalProcesses(ctx context.Context, cutoffEpochMs uint64) (registry.ProcessPruneReport, error) {
	return post[registry.ProcessPruneReport](ctx, r, "PruneTerminalProcesses", args{"cutoff_epoch_ms": cutoffEpochMs})
}

func (r httpRegistry) AppendEvent(ctx context.Context, id string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	return post[registry.ProcessEventAppendResult](ctx, r, "AppendEvent", args{"process_id": id, "request": request, "fence": fence})
}

func (r httpRegistry) events(ctx context.Context, method string, request args) (registry.Page[registry.ProcessEvent], error) {
	answer, err := post[list](ctx, r, method, request)
	return registry.Page[registry.ProcessEvent]{Items: answer.Events, NextToken: answer.NextPageToken}, err
}

func (r httpRegistry) EventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return r.events(ctx, "EventsAfter", args{"process_id": id, "after_sequence": after, "page": pageOf(page)})
}

func (r httpRegistry) CountEventsThrough(ctx context.Context, id, eventType string, upTo uint64) (uint64, error) {
	answer, err := post[struct{ Count uint64 }](ctx, r, "CountEventsThrough", args{"process_id": id, "event_type": eventType, "up_to_sequence": upTo})
	return answer.Count, err
}

func (r httpRegistry) RecentEvents(ctx context.Context, id string, limit uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return r.events(ctx, "RecentEvents", args{"process_id": id, "limit": limit, "page": pageOf(page)})
}

func (r httpRegistry) WakeEventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return r.events(ctx, "WakeEventsAfter", args{"process_id": id, "after_sequence": after, "page": pageOf(page)})
}

func (r httpRegistry) AckWake(ctx context.Context, id string, sequence uint64) error {
	_, err := post[none](ctx, r, "AckWake", args{"process_id": id, "sequence": sequence})
	return err
}

func (r httpRegistry) GrantHandle(ctx context.Context, scope registry.SessionScope, id string, descriptor registry.ProcessHandleDescriptor) (registry.ProcessHandleGrant, error) {
	return post[registry.ProcessHandleGrant](ctx, r, "GrantHandle", args{"scope": scope, "process_id": id, "descriptor": descriptor})
}

func (r httpRegistry) RevokeHandle(ctx context.Context, scope registry.SessionScope, id string) error {
	_, err := post[none](ctx, r, "RevokeHandle", args{"scope": scope, "process_id": id})
	return err
}

func (r httpRegistry) TransferHandleGrants(ctx context.Context, from, to registry.SessionScope, ids []string) error {
	_, err := post[none](ctx, r, "TransferHandleGrants", args{"from": from, "to": to, "process_ids": ids})
	return err
}

func (r httpRegistry) entries(ctx context.Context, method string, scope registry.SessionScope, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	answer, err := post[list](ctx, r, method, args{"scope": scope, "page": pageOf(page)})
	return registry.Page[registry.ProcessHandleGrantEntry]{Items: answer.Entries, NextToken: answer.NextPageToken}, err
}

func (r httpRegistry) ListHandleGrants(ctx context.Context, scope registry.SessionScope, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return r.entries(ctx, "ListHandleGrants", scope, page)
}

func (r httpRegistry) ListLiveHandleGrants(ctx context.Context, scope registry.SessionScope, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return r.entries(ctx, "ListLiveHandleGrants", scope, page)
}

func (r httpRegistry) HasHandleGrant(ctx context.Context, scope registry.SessionScope, id string) (bool, error) {
	answer, err := post[struct{ Granted bool }](ctx, r, "HasHandleGrant", args{"scope": scope, "process_id": id})
	return answer.Granted, err
}

func (r httpRegistry) HandleGrantsForProcess(ctx context.Context, id string, page registry.PageRequest) (registry.Page[registry.ProcessHandleGrant], error) {
	answer, err := post[list](ctx, r, "HandleGrantsForProcess", args{"process_id": id, "page": pageOf(page)})
	return registry.Page[registry.ProcessHandleGrant]{Items: answer.Grants, NextToken: answer.NextPageToken}, err
}

func (r httpRegistry) DeleteSessionProcessState(ctx context.Context, id string) (registry.ProcessSessionDeleteReport, error) {
	return post[registry.ProcessSessionDeleteReport](ctx, r, "DeleteSessionProcessState", args{"session_id": id})
}

func (r httpRegistry) ClaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	return post[registry.ProcessLeaseClaimOutcome](ctx, r, "ClaimProcessLease", args{"process_id": id, "owner": owner, "ttl_ms": ttlMs})
}

func (r httpRegistry) ReclaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, observed registry.ProcessLease, verdict registry.HolderVerdict, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	return post[registry.ProcessLeaseClaimOutcome](ctx, r, "ReclaimProcessLease", args{
		"process_id": id, "owner": owner, "observed": observed, "verdict": verdict, "ttl_ms": ttlMs,
	})
}

func (r httpRegistry) RenewProcessLease(ctx context.Context, lease registry.ProcessLease, ttlMs uint64) (registry.ProcessLease, error) {
	return post[registry.ProcessLease](ctx, r, "RenewProcessLease", args{"lease": lease, "ttl_ms": ttlMs})
}

func (r httpRegistry) GetProcessLease(ctx context.Context, id string) (*registry.ProcessLease, error) {
	return post[*registry.ProcessLease](ctx, r, "GetProcessLease", args{"process_id": id})
}

func (r httpRegistry) CompleteProcessLease(ctx context.Context, completion registry.ProcessLeaseCompletion) error {
	_, err := post[none](ctx, r, "CompleteProcessLease", args{"completion": completion})
	return err
}

func (r httpRegistry) ClaimNext(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	answer, err := post[struct{ Claims []registry.ClaimedProcess }](ctx, r, "ClaimNext", args{
		"owner": request.Owner, "ttl_ms": request.TTLMs, "limit": request.Limit, "kinds": request.Kinds, "wait_ms": request.WaitMs,
	})
	return answer.Claims, err
}

func (r httpRegistry) ReleaseForRetry(ctx context.Context, completion registry.ProcessLeaseCompletion, retry registry.Retry) error {
	_, err := post[none](ctx, r, "ReleaseForRetry", args{"completion": completion, "not_before": retry.NotBefore, "failure": retry.Failure})
	return err
}

func (r httpRegistry) Park(ctx context.Context, completion registry.ProcessLeaseCompletion, parking registry.Parking) error {
	_, err := post[none](ctx, r, "Park", args{"completion": completion, "parking": parking})
	return err
}

func (r httpRegistry) UpdateProcess(ctx context.Context, id string, change registry.ProcessUpdate) (registry.ProcessRecord, error) {
	// In JSON labels are an object, which has no order that could be wrong.
	if change.Policy != nil && !slices.IsSortedFunc(change.Policy.Labels, func(a, b registry.Label) int { return strings.Compare(a.Key, b.Key) }) {
		return registry.ProcessRecord{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "policy.labels"}, "the labels are not in order")
	}
	return post[registry.ProcessRecord](ctx, r, "UpdateProcess", args{"process_id": id, "policy": change.Policy, "not_before": change.NotBefore, "event_types": change.EventTypes, "limit_keys": change.LimitKeys})
}

func (r httpRegistry) WorkCounts(ctx context.Context) ([]registry.WorkCount, error) {
	answer, err := post[struct{ Counts []registry.WorkCount }](ctx, r, "WorkCounts", args{})
	return answer.Counts, err
}

func (r httpRegistry) CheckFence(ctx context.Context, id string, token uint64) (registry.FenceStatus, error) {
	return post[registry.FenceStatus](ctx, r, "CheckFence", args{"process_id": id, "fencing_token": token})
}

func (r httpRegistry) OpenSession(ctx context.Context) (string, error) {
	answer, err := post[struct {
		ID string `json:"session_id"`
	}](ctx, r, "OpenSession", args{})
	return answer.ID, err
}

func (r httpRegistry) CloseSession(ctx context.Context, id string) error {
	_, err := post[none](ctx, r, "CloseSession", args{"session_id": id})
	return err
}

func (r httpRegistry) SettleWrite(ctx context.Context, stamp registry.SessionStamp) (registry.WriteOutcome, error) {
	answer, err := post[struct {
		Done     bool
		Refusal  *registry.ErrorJSON
		Revision uint64
	}](ctx, r, "SettleWrite", args{"stamp": args{"id": stamp.ID, "sequence": stamp.Sequence, "floor": stamp.Floor}})
	outcome := registry.WriteOutcome{Done: answer.Done, Revision: answer.Revision}
	if answer.Refusal != nil {
		outcome.Refusal = errorOf(*answer.Refusal)
	}
	return outcome, err
}

// Batch has each operation make its own call, which is recorded instead of sent.
func (r httpRegistry) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	recorded := []map[string]any{}
	for i, operation := range operations {
		if _, err := operation.Do(ctx, httpRegistry{operations: &recorded}); err != nil || len(recorded) != i+1 {
			return nil, fmt.Errorf("operation %d of a batch made %d calls: %w", i, len(recorded), err)
		}
	}
	answer, err := post[struct {
		Answers []struct {
			Record  *registry.ProcessRecord
			Append  *registry.ProcessEventAppendResult
			Grant   *registry.ProcessHandleGrant
			Claim   *registry.ProcessLeaseClaimOutcome
			Lease   *registry.ProcessLease
			Deleted *registry.ProcessSessionDeleteReport
		}
	}](ctx, r, "Batch", args{"operations": recorded})
	if err != nil {
		return nil, err
	}
	answers := make([]registry.OperationAnswer, len(answer.Answers))
	for i := range answers {
		answers[i] = registry.OperationAnswer(answer.Answers[i])
	}
	return answers, nil
}

func (r httpRegistry) AcquireLock(ctx context.Context, request registry.LockRequest) (registry.LockOutcome, error) {
	return post[registry.LockOutcome](ctx, r, "AcquireLock", args{
		"name": request.Name, "owner": request.Owner, "ttl_ms": request.TTLMs, "wait_ms": request.WaitMs, "place": request.Place, "keep_place": request.KeepPlace,
		"register": request.Register, "kind": request.Kind, "temporary": request.Temporary, "slots": request.Slots, "allow_job": request.AllowJob,
	})
}

func lockFilterOf(filter registry.LockFilter) args {
	return args{"name": filter.Name, "prefix": filter.Prefix, "held": filter.Held}
}

func (r httpRegistry) ListLocks(ctx context.Context, filter registry.LockFilter, page registry.PageRequest) (registry.Page[registry.LockStatus], error) {
	answer, err := post[list](ctx, r, "ListLocks", args{"filter": lockFilterOf(filter), "page": pageOf(page)})
	return registry.Page[registry.LockStatus]{Items: answer.Locks, NextToken: answer.NextPageToken}, err
}

func (r httpRegistry) AwaitLockChanges(ctx context.Context, filter registry.LockFilter, cursor string, waitMs uint64) (registry.LockChanges, error) {
	return post[registry.LockChanges](ctx, r, "AwaitLockChanges", args{"filter": lockFilterOf(filter), "cursor": cursor, "wait_ms": waitMs})
}
