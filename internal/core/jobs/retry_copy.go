package jobs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the rules of `job retry`, for the CLI and for the job API, which serves the SDKs and the
// console. Spec A32.

// RetryRegistry is the part of a registry that [Retry] uses.
type RetryRegistry interface {
	registry.Processes
	registry.Events
	UpdateProcess(ctx context.Context, processID string, change registry.ProcessUpdate) (registry.ProcessRecord, error)
}

// Retry is one request to retry a job.
type Retry struct {
	Registry RetryRegistry
	// Register registers the copy. It gets the warnings that apply unless the copy is merged.
	Register func(ctx context.Context, job registry.ProcessRegistration, warnings []string) (registry.ProcessRecord, error)
	// CopyInput stores the large input of a job again, because a value belongs to one job.
	CopyInput func(ctx context.Context, job *registry.ProcessRecord) (registry.LargeValue, error)
	// UnreadSignals is optional. It replaces the reading of a job's events, for a caller that has them.
	UnreadSignals func(ctx context.Context, job *registry.ProcessRecord) ([]*journal.Entry, error)
	// ContinueAdvice is optional. It says how to continue the parent of a child that is not copied.
	ContinueAdvice func(parentID string) string
	// Again copies a job even if its work is running or has completed, in whole or in part, it is replaced,
	// or its parent would not read the copy. Without it a copy has a number, and the leader checks it too.
	Again bool
	// IncludeOnce copies a job even if that repeats at-most-once work.
	IncludeOnce bool
	// Suffix ends the ID of a copy that has no number. It is random by default.
	Suffix string
}

// Retried is the result of a [Retry].
type Retried struct {
	// Job is the copy, the unfinished job, or the job that made a copy unnecessary.
	Job registry.ProcessRecord
	// CopyID is empty unless a copy was registered. If Job has another ID, the copy was merged into it.
	CopyID string
	// Needless means that the work is running or has completed in Job.
	Needless bool
	Warnings []string
}

// Do makes an unfinished job ready, or copies a finished one.
func (r Retry) Do(ctx context.Context, id string) (Retried, error) {
	ctx = registry.WithView(registry.WithReadLevel(ctx, registry.Linearizable))
	job, err := EndWait(ctx, r.Registry, id)
	if registry.CodeOf(err) != registry.CodeTerminal {
		return Retried{Job: job}, err
	}
	job, err = r.Registry.GetProcess(ctx, id)
	if err != nil || !job.Status.State.Terminal() { // another caller has just continued it
		return Retried{Job: job}, err
	}
	r.Suffix = cmp.Or(r.Suffix, strings.ToLower(rand.Text()[:rules.RandomSuffixLength]))
	switch completed := job.Status.State == registry.StateCompleted; {
	case job.Lock:
		return Retried{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: id, Field: rules.FieldLock},
			"`%s` is a finished lock, which a copy cannot replace: to use its name again, delete it with `holdfast process prune`", id)
	case completed && !r.Again: // the caller may have seen only a failure or a backoff
		return Retried{Job: job, Needless: true}, nil
	case job.Runs.FailureOf != nil:
		return Retried{}, rules.FailureJobCopied(job.ID)
	case completed:
		return r.copy(ctx, &job, job.ID, job.ID+"-"+r.Suffix, []registry.ProcessRecord{job})
	case job.Parent != nil && !job.Parent.Detached && !r.Again:
		return Retried{}, r.rejectChild(ctx, &job)
	}
	return r.copyUnsuccessful(ctx, &job)
}

// rejectChild explains why an attached child is not copied. It advises a continue of the parent only if
// that has work left.
func (r Retry) rejectChild(ctx context.Context, child *registry.ProcessRecord) error {
	reject := func(format string, args ...any) error {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: child.ID, Field: "again"}, format, args...)
	}
	parentID := child.Provenance.CausedBy.ProcessID
	// The advice is optional, and the caller's token may not show the parent.
	if parent, err := r.Registry.GetProcess(ctx, parentID); err == nil {
		family, _ := FamilyOf(ctx, r.Registry, &parent)
		for _, job := range family.Members {
			if job.Status.State == registry.StateCompleted {
				return reject("`%s` has completed without `%s`, and may have done its work in another way. If the work is still needed, use --again", job.ID, child.ID)
			}
		}
	}
	advice := "continue the parent"
	if r.ContinueAdvice != nil {
		advice = r.ContinueAdvice(parentID)
	}
	return reject("the parent of `%s` would never read a copy, and might repeat its work: %s, or use --again to start a copy anyway", child.ID, advice)
}

// EndWait ends the delay or suspension of a job. Only a read shows whether it is still queued behind another one.
func EndWait(ctx context.Context, r RetryRegistry, id string) (registry.ProcessRecord, error) {
	job, err := r.UpdateProcess(ctx, id, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	if err != nil || job.Serial == nil {
		return job, err
	}
	return r.GetProcess(ctx, id)
}

// copyUnsuccessful gives concurrent callers the same ID, so that they create one copy.
func (r Retry) copyUnsuccessful(ctx context.Context, job *registry.ProcessRecord) (Retried, error) {
	family, err := FamilyOf(ctx, r.Registry, job)
	if err != nil {
		return Retried{}, err
	}
	prefix := family.originalID + rules.RetryMark
	if r.Again { // the letter tells the suffix from a number
		return r.copy(ctx, job, family.originalID, prefix+"r"+r.Suffix, family.Members)
	}
	if rival := family.rival(); rival != nil {
		return Retried{Job: *rival, Needless: true}, nil
	}
	if err := r.skipTakenNumbers(ctx, job, &family); err != nil {
		return Retried{}, err
	}
	retried, err := r.copy(ctx, job, family.originalID, prefix+family.nextNumber(), family.Members)
	if err == nil && retried.Job.ID != retried.CopyID && !runningOrCompleted(retried.Job) {
		// An earlier retry under this ID was merged into a job that has failed since.
		retried, err = r.copy(ctx, job, family.originalID, retried.CopyID+"-"+r.Suffix, family.Members)
	}
	// Another caller's repair may have come first.
	if code := registry.CodeOf(err); code == registry.CodeAlreadyExists || code == registry.CodeInvalidArgument {
		family, _ = FamilyOf(ctx, r.Registry, job)
		if rival := family.rival(); rival != nil {
			return Retried{Job: *rival, Needless: true}, nil
		}
	}
	return retried, err
}

// maxTakenNumbers bounds the search for a free ID.
const maxTakenNumbers = 20

// skipTakenNumbers skips the IDs of copies that unrelated jobs have. It stops at a copy that another caller
// has just registered, so that concurrent callers still agree on the ID.
func (r Retry) skipTakenNumbers(ctx context.Context, job *registry.ProcessRecord, family *Family) error {
	for range maxTakenNumbers {
		holder, err := r.Registry.GetProcess(ctx, family.originalID+rules.RetryMark+family.nextNumber())
		switch cause := holder.Provenance.CausedBy; {
		case errors.Is(err, registry.ErrNotFound):
			return nil
		case errors.Is(err, registry.ErrPermissionDenied): // it has another kind
		case err != nil:
			return err
		case holder.Identity.Kind == job.Identity.Kind && cause != nil && cause.ProcessID == family.originalID:
			return nil
		}
		family.highest++
	}
	return registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: job.ID, Field: "again"},
		"other jobs have the next %d IDs for a copy of `%s`: use --again to start one with a random ID", maxTakenNumbers, job.ID)
}

// copy registers a copy of job. earlier are the jobs whose work it repeats.
func (r Retry) copy(ctx context.Context, job *registry.ProcessRecord, causeID, id string, earlier []registry.ProcessRecord) (Retried, error) {
	if err := r.checkOnce(ctx, earlier); err != nil {
		return Retried{}, err
	}
	unread, err := r.unreadSignals(ctx, job)
	if err != nil {
		return Retried{}, err
	}
	next := job.ProcessRegistration
	next.ID = id
	next.Parent = nil   // the copy is a root
	next.Debounce = nil // its old input must not replace a newer one
	next.LimitKeys = rules.WithoutHold(next.LimitKeys)
	next.NotBefore = registry.Moment{AtMs: job.Runs.NotBeforeMs}
	next.EventTypes = rules.DeclaredEventTypes(next.EventTypes)
	next.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: causeID}
	if job.LargeInput != nil {
		input, err := r.CopyInput(ctx, job)
		if err != nil {
			return Retried{}, err
		}
		next.LargeInput = &input
	}
	// The state machine passes the signals of SignalOrRegister on, and a successor has those of a completed job.
	left := slices.DeleteFunc(slices.Clone(unread), func(signal *journal.Entry) bool { return signal.Submitted })
	warnings := unreadWarning(job, left)
	if i := slices.IndexFunc(job.Budgets, func(b registry.BudgetStatus) bool { return b.ProcessID != job.ID }); i >= 0 {
		warnings = append(warnings, fmt.Sprintf("this copy is a root with a new budget, so the budget of %s does not limit it", job.Budgets[i].ProcessID))
	}
	copied, err := r.Register(ctx, next, warnings)
	if err == nil && copied.ID != id { // it was merged, so it runs nothing and gets no signal
		warnings = unreadWarning(job, unread)
	}
	return Retried{Job: copied, CopyID: id, Warnings: warnings}, err
}

// checkOnce rejects a copy that would repeat at-most-once work unasked.
func (r Retry) checkOnce(ctx context.Context, earlier []registry.ProcessRecord) error {
	if r.IncludeOnce {
		return nil
	}
	reject := func(work, id string) error {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: id, Field: "include_once"},
			"a copy would repeat %s `%s`, which may have taken effect. Check that first. Only if a second run is safe, use --include-once", work, id)
	}
	for _, job := range earlier {
		if job.View != nil && job.View.RanOnce { // a node without views has no such steps
			return reject("an at-most-once step of", job.ID)
		}
	}
	for _, job := range earlier {
		var seen uint64
		switch id, err := StartedOnceJob(ctx, countingAttached(r.Registry.ListProcesses, &seen), &job); {
		case err != nil:
			return err
		case id != "":
			if _, err := r.Registry.GetProcess(ctx, id); err != nil { // the caller must not learn its ID
				return reject("an at-most-once job below", job.ID)
			}
			return reject("the at-most-once job", id)
		case seen < countDescendants(&job): // the CLI lists only what its token may use
			return reject("work that the token does not show, and that may be at-most-once, below", job.ID)
		}
	}
	return nil
}

// countingAttached adds the number of attached children that list returns to count.
func countingAttached(list ListProcesses, count *uint64) ListProcesses {
	return func(ctx context.Context, filter registry.ProcessListFilter, request registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		page, err := list(ctx, filter, request)
		for _, child := range page.Items {
			if child.Parent != nil && !child.Parent.Detached {
				*count++
			}
		}
		return page, err
	}
}

func countDescendants(job *registry.ProcessRecord) uint64 {
	if d := job.Descendants; d != nil {
		return d.Running + d.Completed + d.Failed + d.Cancelled + d.Abandoned
	}
	return 0
}

func (r Retry) unreadSignals(ctx context.Context, job *registry.ProcessRecord) ([]*journal.Entry, error) {
	count, err := r.Registry.CountEventsThrough(ctx, job.ID, rules.EventSignal, registry.MaxEventSequence)
	if count == 0 || err != nil {
		return nil, err
	}
	if r.UnreadSignals != nil {
		unread, err := r.UnreadSignals(ctx, job)
		if errors.Is(err, registry.ErrLifeEnded) { // another caller has just continued it
			return nil, nil
		}
		return unread, err
	}
	entries := journal.New()
	for event, err := range Events(ctx, r.Registry, job.ID, 0) {
		if err != nil {
			return nil, err
		}
		entries.Extend(&event)
	}
	return entries.UnreadSignals(nil), nil
}

func unreadWarning(job *registry.ProcessRecord, unread []*journal.Entry) []string {
	if len(unread) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the unread signals %q stay with %s: send them again if they still apply", journal.SignalNames(unread), job.ID)}
}

// ListProcesses is [registry.Processes.ListProcesses].
type ListProcesses func(context.Context, registry.ProcessListFilter, registry.PageRequest) (registry.Page[registry.ProcessRecord], error)

func (list ListProcesses) causedBy(id, prefix string) func(context.Context, registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	return func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return list(ctx, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: id, IDPrefix: prefix}, page)
	}
}

// StartedOnceJob returns the ID of an at-most-once job that has started, among job and its descendants, or "".
func StartedOnceJob(ctx context.Context, list ListProcesses, job *registry.ProcessRecord) (string, error) {
	if job.Disposition == registry.OwnerBound && (job.FirstStarted != nil || len(job.PastLives) > 0) {
		return job.ID, nil
	}
	if job.Parent != nil && job.Descendants == nil { // spares a call for each leaf of a large tree
		return "", nil
	}
	for child, err := range registry.Each(ctx, list.causedBy(job.ID, "")) {
		if err != nil {
			return "", err
		}
		if child.Parent == nil || child.Life < job.Life && len(job.PastLives) == 0 { // not spawned by this job
			continue
		}
		if id, err := StartedOnceJob(ctx, list, &child); id != "" || err != nil {
			return id, err
		}
	}
	return "", nil
}

// Family is a job that did not succeed, and the copies that retries have made of it.
type Family struct {
	// Members are those that still exist, beginning with the original. A [CopyIndex] leaves out most copies.
	Members    []registry.ProcessRecord
	originalID string
	// highest is the highest number of a copy. Earlier ones may have been deleted.
	highest uint64
}

// CopyIndex is implemented by a registry that can spare a retry the list of all copies.
type CopyIndex interface {
	// DecisiveCopies returns the copies on which the retry of a job depends, sorted by ID, or false if all of them matter.
	DecisiveCopies(ctx context.Context, job *registry.ProcessRecord, originalID string) ([]registry.ProcessRecord, bool, error)
}

func copiesOf(ctx context.Context, r registry.Processes, job *registry.ProcessRecord, originalID string) ([]registry.ProcessRecord, error) {
	if index, ok := r.(CopyIndex); ok {
		if copies, ok, err := index.DecisiveCopies(ctx, job, originalID); ok || err != nil {
			return copies, err
		}
	}
	return registry.Collect(ctx, ListProcesses(r.ListProcesses).causedBy(originalID, originalID+rules.RetryMark))
}

// FamilyOf returns the family of a job, which is its original or one of its copies.
func FamilyOf(ctx context.Context, r registry.Processes, job *registry.ProcessRecord) (Family, error) {
	family := Family{originalID: job.ID}
	if cause := job.Provenance.CausedBy; cause != nil && cause.Kind == registry.CausalProcess && strings.HasPrefix(job.ID, cause.ProcessID+rules.RetryMark) {
		family.originalID = cause.ProcessID
	}
	original, err := r.GetProcess(ctx, family.originalID)
	if err != nil && !errors.Is(err, registry.ErrNotFound) {
		return Family{}, err
	}
	if err == nil && original.Identity.Kind == job.Identity.Kind {
		family.Members = append(family.Members, original)
	}
	firstLife := original.Life
	if len(original.PastLives) > 0 {
		firstLife = original.PastLives[0].Life
	}
	prefix := family.originalID + rules.RetryMark
	copies, err := copiesOf(ctx, r, job, family.originalID)
	if err != nil {
		return Family{}, err
	}
	for _, copied := range copies {
		// An older copy belongs to a deleted job with the same ID.
		if copied.ID == job.ID || copied.Life > firstLife && copied.Identity.Kind == job.Identity.Kind {
			family.Members = append(family.Members, copied)
		}
		number, err := strconv.ParseUint(strings.TrimPrefix(copied.ID, prefix), 10, 63)
		if err == nil && rules.IsNumberedCopy(copied.ID, family.originalID) {
			family.highest = max(family.highest, number)
		}
	}
	return family, nil
}

// rival returns the member in which the work is running or has completed, or nil.
func (f Family) rival() *registry.ProcessRecord {
	if i := slices.IndexFunc(f.Members, runningOrCompleted); i >= 0 {
		return &f.Members[i]
	}
	return nil
}

// nextNumber returns a number that the state machine recognizes as one; see [rules.IsNumberedCopy].
func (f Family) nextNumber() string {
	number := strconv.FormatUint(f.highest+1, 10)
	if len(number) == rules.RandomSuffixLength {
		return "0" + number
	}
	return number
}

func runningOrCompleted(job registry.ProcessRecord) bool {
	return job.Status.State == registry.StateRunning || job.Status.State == registry.StateCompleted
}
