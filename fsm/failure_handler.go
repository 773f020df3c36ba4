package fsm

import (
	"cmp"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file creates a failure job for each generation that fails and names a handler. The handler is
// open from that end until its job has finished. Meanwhile the failed job is neither deleted nor
// repaired. See spec 19 and ADR 0051.

// handlerIndex is derived from the processes, so a new leader needs no cursor.
type handlerIndex struct {
	due tree[dueHandler]
	// open counts the open handlers, and jobs the stored failure jobs.
	open, jobs int
}

// dueHandler has the kind of a handler, and the generation and ID of the failed job.
type dueHandler struct {
	kind string
	life uint64
	id   string
}

func (a dueHandler) before(b dueHandler) bool {
	return cmp.Or(strings.Compare(a.kind, b.kind), cmp.Compare(a.life, b.life), strings.Compare(a.id, b.id)) < 0
}

// move replaces the old version of a process with the new one. Either may be nil, here and in the
// three methods that follow.
func (x *handlerIndex) move(old, p *process) {
	move(x.due, old.dueHandler(), p.dueHandler())
	x.open += one(p.hasOpenHandler()) - one(old.hasOpenHandler())
	x.jobs += one(p.failureOf() != nil) - one(old.failureOf() != nil)
}

func (p *process) dueHandler() dueHandler {
	if !p.handlerIsDue() {
		return dueHandler{}
	}
	return dueHandler{p.common.OnFailure, p.life, p.id}
}

func (p *process) hasOpenHandler() bool { return p != nil && (p.awaitsFailureJob || p.handlerIsDue()) }

func (p *process) failureOf() *registry.FailureLink {
	if p == nil || p.ran == nil {
		return nil
	}
	return p.ran.FailureOf
}

func (p *process) handlerIsDue() bool {
	return p != nil && p.ran != nil && p.ran.FailureHandler != nil && p.ran.FailureHandler.Due
}

func (p *process) setHandler(handler registry.FailureHandler) {
	runs := p.runs()
	runs.FailureHandler = &handler
	p.setRuns(runs)
	p.bytes += len(handler.ProcessID) // which is set at most once
}

func (p *process) setAwaitsFailureJob(awaits bool) {
	if awaits != p.awaitsFailureJob {
		p.details = new(*p.details)
		p.awaitsFailureJob = awaits
	}
}

func failureLinksSize(runs *registry.ProcessRuns) (size int) {
	if runs.FailureHandler != nil {
		size += len(runs.FailureHandler.ProcessID)
	}
	if runs.FailureOf != nil {
		size += len(runs.FailureOf.ProcessID)
	}
	return size
}

// failedJob returns the generation that a link names, or nil if that is no longer the current one.
func (s *state) failedJob(link *registry.FailureLink) *process {
	if failed, ok := s.processes.Get(link.ProcessID); ok && failed.life == link.Life {
		return failed
	}
	return nil
}

// trackFailureJob tells the failed job that its failure job has finished, or has been continued.
func (s *state) trackFailureJob(job *process) {
	if old := s.failedJob(job.failureOf()); old != nil {
		failed := *old
		failed.setAwaitsFailureJob(!job.ended())
		s.put(old, &failed)
	}
}

// DueHandlers returns up to limit failed jobs whose handlers are due, but no more than would give a
// handler's kind perKind unfinished jobs.
func (v View) DueHandlers(limit, perKind int) (failed []registry.ProcessRecord) {
	s := v.state
	// Each round takes one kind, so that a backlog without room costs nothing to pass.
	for first, more := s.handlers.due.Min(); more && len(failed) < limit; {
		room := perKind
		if unfinished, ok := s.queue.kinds.Get(first.kind); ok {
			room -= unfinished.jobs()
		}
		s.handlers.due.Ascend(first, func(due dueHandler) bool {
			if due.kind != first.kind || room <= 0 {
				return false
			}
			p, _ := s.processes.Get(due.id)
			failed = append(failed, p.Record())
			room--
			return len(failed) < limit
		})
		more = false
		s.handlers.due.Ascend(dueHandler{kind: first.kind + "\x00"}, func(due dueHandler) bool {
			first, more = due, true
			return false
		})
	}
	return failed
}

// FailureJobs counts the stored failure jobs, whether or not they have finished.
func (v View) FailureJobs() int { return v.state.handlers.jobs }

// CreateFailureJobs creates the jobs of some handlers that are due. The leader proposes it on its own.
type CreateFailureJobs struct {
	Jobs []FailureJob `codec:"1,omitempty"`
}

// FailureJob is the job that handles the failure of one generation.
type FailureJob struct {
	Of       registry.FailureLink `codec:"1"`
	Register RegisterProcess      `codec:"2"`
}

func (*CreateFailureJobs) Kind() Kind { return KindCreateFailureJobs }

// apply leaves a handler due if the ID is taken, and the leader then draws another. The failed record
// keeps its revision and time, by which retention and the plan of a continue tell when it finished.
func (c *CreateFailureJobs) apply(s *state, _ Command) Result {
	for _, job := range c.Jobs {
		old := s.failedJob(&job.Of)
		if !old.handlerIsDue() || !s.wouldCreate(&job.Register.Registration) {
			continue
		}
		created := job.Register.create(s).Process
		if created == nil {
			continue
		}
		linked := *created
		linked.setRuns(registry.ProcessRuns{FailureOf: new(job.Of)})
		linked.bytes += failureLinksSize(linked.ran)
		s.put(created, &linked)

		failed := *old
		failed.setHandler(registry.FailureHandler{ProcessID: created.id})
		failed.setAwaitsFailureJob(true)
		s.noteChange(&failed, registry.ChangeUpdated, 0)
		s.put(old, &failed)
	}
	return Result{}
}

// CancelFailureHandler cancels a handler that is due.
type CancelFailureHandler struct {
	ProcessID string `codec:"1,omitempty"`
}

func (*CancelFailureHandler) Kind() Kind { return KindCancelFailureHandler }

func (c *CancelFailureHandler) apply(s *state, _ Command) Result {
	old, ok := s.processes.Get(c.ProcessID)
	if !ok {
		return unknownProcess(c.ProcessID)
	}
	if old.handlerIsDue() {
		p := *old
		p.setHandler(registry.FailureHandler{Canceled: true})
		s.changed(&p, registry.ChangeUpdated, 0)
		s.put(old, &p)
	}
	return Result{}
}

// openHandlerIn returns a job with an open handler among p and its attached descendants, or nil.
func (s *state) openHandlerIn(p *process) (failed *process) {
	if p.hasOpenHandler() {
		return p
	}
	if !s.pinned(p) {
		return nil
	}
	failed = s.firstChild(p.firstLife(), stageOpenHandler)
	for stage := stageRunning; stage <= stageFinished && failed == nil; stage++ {
		s.eachChild(p.firstLife(), stage, func(child *process) bool {
			failed = s.openHandlerIn(child)
			return failed == nil
		})
	}
	return failed
}

// possibleBlockers returns a list with every copy of a job that is a failure job or has an open handler in its tree.
func (s *state) possibleBlockers(originalID string) copyList {
	if (View{state: s}).CopiesHaveChildren(originalID) {
		return allCopies
	}
	return blockingCopies
}

// repairBlocker returns the job whose open handler a repair of p must wait for, or nil. That handler
// would otherwise mark work as failed which the repair has just done.
func (s *state) repairBlocker(p *process) *process {
	if s.handlers.open == 0 {
		return nil
	}
	for member := range s.retryFamily(p.originalID(), p.common.Identity.Kind, s.possibleBlockers(p.originalID())) {
		if failed := s.openHandlerIn(member); failed != nil {
			return failed
		}
	}
	return s.openHandlerIn(p) // the copy of a deleted job is in no family once that ID is used again
}

// RepairBlocker returns the job whose open handler a repair of a process must wait for, or nil.
func (v View) RepairBlocker(id string) *registry.ProcessRecord {
	if p, ok := v.state.processes.Get(id); ok {
		if failed := v.state.repairBlocker(p); failed != nil {
			return new(failed.Record())
		}
	}
	return nil
}

// handlesStaleFailure reports whether p is a failure job whose failed job is gone or has been repaired,
// on its own or by the retry of an ancestor.
func (s *state) handlesStaleFailure(p *process) bool {
	if p.failureOf() == nil {
		return false
	}
	job := s.failedJob(p.failureOf())
	for depth := 0; job != nil && depth <= registry.MaxTreeDepth; depth++ {
		if job.lineage.value().ReplacedBy != "" || job.unsuccessful() && s.hasRetryRival(job) {
			return true
		}
		if !job.attached() {
			return false
		}
		job = s.linkedParent(job)
	}
	return true
}

// prepareCopy applies the rules of failure handlers to any copy that `job retry` makes, with or without a
// number. It returns the command with the family's handler, which an older client leaves out.
func (c *RegisterProcess) prepareCopy(s *state, command Command) (*RegisterProcess, *registry.Error) {
	r, cause := &c.Registration, c.Registration.Provenance.CausedBy
	if s.Format < 5 || cause == nil || r.Parent != nil || !strings.HasPrefix(r.ID, cause.ProcessID+rules.RetryMark) {
		return c, nil
	}
	for member := range s.retryFamily(cause.ProcessID, r.Identity.Kind, s.possibleBlockers(cause.ProcessID)) {
		if member.failureOf() != nil {
			return nil, rules.FailureJobCopied(member.id)
		}
		if failed := s.openHandlerIn(member); failed != nil {
			fields := registry.Fields{ProcessID: cause.ProcessID, Field: rules.FieldFailureHandler}
			if s.callerMayUse(command, failed.id) {
				fields.Existing, fields.New = failed.id, failed.common.OnFailure
			}
			return nil, refuse(registry.CodeBusy, fields).Refusal
		}
	}
	prepared := *c
	for member := range s.retryFamily(cause.ProcessID, r.Identity.Kind, handledCopies) {
		if member.common.OnFailure != "" {
			prepared.Registration.OnFailure = cmp.Or(r.OnFailure, member.common.OnFailure)
			break
		}
	}
	command.Body = &prepared
	return &prepared, s.checkCaller(command)
}
