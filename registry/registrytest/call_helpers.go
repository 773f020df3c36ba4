package registrytest

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// The calls that a check expects to succeed.

// must returns the result of a call, and ends the check if it has failed: must(call())(s). The scene
// comes second because Go passes several results on only as the whole argument list.
func must[T any](result T, err error) func(*scene) T {
	return func(s *scene) T {
		s.Helper()
		s.done(err)
		return result
	}
}

func (s *scene) register(registration registry.ProcessRegistration) registry.ProcessRecord {
	s.Helper()
	return must(s.RegisterProcess(s.ctx, registration))(s)
}

// process registers a plain process and returns its id.
func (s *scene) process(name string) string {
	s.Helper()
	return s.register(plain(s.id(name))).ID
}

func (s *scene) get(processID string) registry.ProcessRecord {
	s.Helper()
	return must(s.GetProcess(s.ctx, processID))(s)
}

func (s *scene) append(processID string, request registry.ProcessEventAppendRequest) registry.ProcessEventAppendResult {
	s.Helper()
	return must(s.AppendEvent(s.ctx, processID, request, nil))(s)
}

// delivered appends an event whose wake has a target.
func (s *scene) delivered(processID string, request registry.ProcessEventAppendRequest) registry.ProcessWakeDelivery {
	s.Helper()
	delivery := s.append(processID, request).WakeDelivery
	if delivery == nil {
		s.Fatalf("there is no delivery")
	}
	return *delivery
}

// note appends a plain event without a replay key.
func (s *scene) note(processID, payload string) registry.ProcessEvent {
	s.Helper()
	return s.append(processID, event("note", payload, "")).Event
}

func (s *scene) complete(processID string, output registry.ProcessAwaitOutput) registry.ProcessRecord {
	s.Helper()
	return must(s.CompleteProcess(s.ctx, processID, output, nil))(s)
}

// ended registers a plain process and completes it.
func (s *scene) ended(name string) string {
	s.Helper()
	id := s.process(name)
	s.complete(id, success(`1`))
	return id
}

// pages reads one page of a list.
type pages[T any] func(context.Context, registry.PageRequest) (registry.Page[T], error)

// pagesOf binds the argument of a list call.
func pagesOf[A, T any](list func(context.Context, A, registry.PageRequest) (registry.Page[T], error), of A) pages[T] {
	return func(ctx context.Context, page registry.PageRequest) (registry.Page[T], error) {
		return list(ctx, of, page)
	}
}

// eventPages is pagesOf for the lists of events, which also take a sequence number or a limit.
func eventPages[T any](list func(context.Context, string, uint64, registry.PageRequest) (registry.Page[T], error), processID string, n uint64) pages[T] {
	return func(ctx context.Context, page registry.PageRequest) (registry.Page[T], error) {
		return list(ctx, processID, n, page)
	}
}

// all reads a whole list.
func all[T any](s *scene, list func(context.Context, registry.PageRequest) (registry.Page[T], error)) []T {
	s.Helper()
	return paged(s, 0, list)
}

// paged reads a whole list in pages of a size.
func paged[T any](s *scene, size int, list func(context.Context, registry.PageRequest) (registry.Page[T], error)) []T {
	s.Helper()
	var items []T
	request := registry.PageRequest{Size: size}
	for {
		page := must(list(s.ctx, request))(s)
		if size > 0 && len(page.Items) > size {
			s.Fatalf("a page of %d rows was asked for and one of %d came", size, len(page.Items))
		}
		items = append(items, page.Items...)
		if page.NextToken == "" {
			return items
		}
		request.Token = page.NextToken
	}
}

func (s *scene) eventsAfter(processID string, after uint64) []registry.ProcessEvent {
	s.Helper()
	return all(s, eventPages(s.EventsAfter, processID, after))
}

func (s *scene) recent(processID string, limit uint64) []registry.ProcessEvent {
	s.Helper()
	return all(s, eventPages(s.RecentEvents, processID, limit))
}

func (s *scene) wakesAfter(processID string, after uint64) []registry.ProcessEvent {
	s.Helper()
	return all(s, eventPages(s.WakeEventsAfter, processID, after))
}

func (s *scene) count(processID, eventType string, through uint64) uint64 {
	s.Helper()
	return must(s.CountEventsThrough(s.ctx, processID, eventType, through))(s)
}

func (s *scene) ack(processID string, sequence uint64) {
	s.Helper()
	s.done(s.AckWake(s.ctx, processID, sequence))
}

func (s *scene) list(filter registry.ProcessListFilter) []registry.ProcessRecord {
	s.Helper()
	return all(s, pagesOf(s.ListProcesses, filter))
}

func (s *scene) nonTerminal() []registry.ProcessRecord {
	s.Helper()
	return all(s, s.ListNonTerminal)
}

func (s *scene) grant(scope registry.SessionScope, processID string) registry.ProcessHandleGrant {
	s.Helper()
	return s.grantAs(scope, processID, registry.ProcessHandleDescriptor{})
}

func (s *scene) grantAs(scope registry.SessionScope, processID string, descriptor registry.ProcessHandleDescriptor) registry.ProcessHandleGrant {
	s.Helper()
	return must(s.GrantHandle(s.ctx, scope, processID, descriptor))(s)
}

func (s *scene) revoke(scope registry.SessionScope, processID string) {
	s.Helper()
	s.done(s.RevokeHandle(s.ctx, scope, processID))
}

func (s *scene) transfer(from, to registry.SessionScope, processIDs ...string) {
	s.Helper()
	s.done(s.TransferHandleGrants(s.ctx, from, to, processIDs))
}

func (s *scene) grants(scope registry.SessionScope) []registry.ProcessHandleGrantEntry {
	s.Helper()
	return all(s, pagesOf(s.ListHandleGrants, scope))
}

func (s *scene) liveGrants(scope registry.SessionScope) []registry.ProcessHandleGrantEntry {
	s.Helper()
	return all(s, pagesOf(s.ListLiveHandleGrants, scope))
}

func (s *scene) grantsOf(processID string) []registry.ProcessHandleGrant {
	s.Helper()
	return all(s, pagesOf(s.HandleGrantsForProcess, processID))
}

func (s *scene) has(scope registry.SessionScope, processID string) bool {
	s.Helper()
	return must(s.HasHandleGrant(s.ctx, scope, processID))(s)
}

func (s *scene) deleteSession(sessionID string) registry.ProcessSessionDeleteReport {
	s.Helper()
	return must(s.DeleteSessionProcessState(s.ctx, sessionID))(s)
}

func (s *scene) wait(processID string, wait registry.WaitState) registry.ProcessRecord {
	s.Helper()
	return must(s.SetProcessWait(s.ctx, processID, wait, nil))(s)
}

func (s *scene) clearWait(processID string) registry.ProcessRecord {
	s.Helper()
	return must(s.ClearProcessWait(s.ctx, processID, nil))(s)
}

func (s *scene) firstStarted(processID string, started registry.ProcessStarted) registry.ProcessRecord {
	s.Helper()
	return must(s.RecordFirstStarted(s.ctx, processID, started, nil))(s)
}

func (s *scene) requestAbandon(processID string, request registry.AbandonRequest) registry.ProcessRecord {
	s.Helper()
	return must(s.RequestProcessAbandon(s.ctx, processID, request, nil))(s)
}

func (s *scene) externalRef(processID string, ref registry.ProcessExternalRef) registry.ProcessRecord {
	s.Helper()
	return must(s.SetExternalRef(s.ctx, processID, ref, nil))(s)
}

// acquired wants the outcome of a claim or reclaim to be a lease.
func (s *scene) acquired(outcome registry.ProcessLeaseClaimOutcome, err error) registry.ProcessLease {
	s.Helper()
	s.done(err)
	if outcome.Acquired == nil || outcome.Busy != nil {
		s.Fatalf("the outcome is %s, want Acquired", s.form(outcome))
	}
	return *outcome.Acquired
}

// busy wants the outcome of a claim or reclaim to be the holder's lease.
func (s *scene) busy(outcome registry.ProcessLeaseClaimOutcome, err error) registry.ProcessLease {
	s.Helper()
	s.done(err)
	if outcome.Busy == nil || outcome.Acquired != nil {
		s.Fatalf("the outcome is %s, want Busy", s.form(outcome))
	}
	return *outcome.Busy
}

func (s *scene) claim(processID string, owner registry.LeaseOwnerIdentity, ttlMs uint64) registry.ProcessLease {
	s.Helper()
	return s.acquired(s.ClaimProcessLease(s.ctx, processID, owner, ttlMs))
}

func (s *scene) reclaim(processID string, owner registry.LeaseOwnerIdentity, observed registry.ProcessLease) registry.ProcessLease {
	s.Helper()
	return s.acquired(s.ReclaimProcessLease(s.ctx, processID, owner, observed, registry.VerdictDead, longTTL))
}

func (s *scene) renew(lease registry.ProcessLease, ttlMs uint64) registry.ProcessLease {
	s.Helper()
	return must(s.RenewProcessLease(s.ctx, lease, ttlMs))(s)
}

func (s *scene) release(lease registry.ProcessLease) {
	s.Helper()
	s.done(s.CompleteProcessLease(s.ctx, registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}))
}

// lease reads the held lease; nil is none.
func (s *scene) lease(processID string) *registry.ProcessLease {
	s.Helper()
	return must(s.GetProcessLease(s.ctx, processID))(s)
}

// held reads the lease that somebody must hold.
func (s *scene) held(processID string) registry.ProcessLease {
	s.Helper()
	lease := s.lease(processID)
	if lease == nil {
		s.Fatalf("nobody holds the lease")
	}
	return *lease
}

func (s *scene) prune(cutoffMs uint64) registry.ProcessPruneReport {
	s.Helper()
	return must(s.PruneTerminalProcesses(s.ctx, cutoffMs))(s)
}

// revision returns the revision of the whole registry.
func (s *scene) revision() uint64 {
	s.Helper()
	var info registry.AnswerInfo
	s.done(failure(s.GetProcessLease(registry.WithAnswerInfo(s.ctx, &info), s.id("p"))))
	return info.Revision
}

// pruneOwn prunes the finished processes of this check's kind, and returns their number.
func (s *scene) pruneOwn() uint64 {
	s.Helper()
	return must(s.Registry.(registry.Pruning).PruneProcesses(s.ctx, 1<<63, registry.ProcessListFilter{Kind: s.prefix}))(s).PrunedProcesses
}
