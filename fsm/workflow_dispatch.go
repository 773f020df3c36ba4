package fsm

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides whether a job starts as a workflow, and keeps it with that sort of handler. See spec 17.1.

func (p *process) workflow() string {
	if p.ran == nil {
		return ""
	}
	return p.ran.Workflow
}

// versionedWorkflow returns the language of the workflow to which the job's handler version refers,
// or "" for a plain handler. After a continue-as-new, that is at first the previous generation's.
func (p *process) versionedWorkflow() string {
	if p.beganAsNew() && p.takesVersion() {
		return p.earlier().workflow()
	}
	return p.workflow()
}

// begun reports whether a job has to stay with its sort of handler. An at-most-once job does even after
// a continue-as-new, because it cannot run as a workflow.
func (p *process) begun() bool {
	return !p.takesVersion() || p.beganAsNew() && p.common.Disposition == registry.OwnerBound
}

// handlerFor returns the workflow and the version that a job has after this claim.
func (d *demand) handlerFor(p *process) (workflow string, version uint32) {
	if !p.takesVersion() {
		return p.workflow(), p.handlerVersion()
	}
	h := rules.HandlersFor(d.versions, d.workflows, p.common.Identity.Kind)
	if h.Language == "" || h.Plain && p.common.Disposition == registry.OwnerBound {
		return "", h.PlainVersion
	}
	return h.Language, h.WorkflowVersion
}

func (p *process) cleanupMs() uint64 {
	var record registry.ProcessRecord
	p.read(&record)
	return rules.CleanupMs(&record)
}

// separateBegunJobs moves the due jobs that a handler has begun into their sub-queues of format 5.
func (s *state) separateBegunJobs() {
	var begun []*process
	s.lines.all.Scan(func(its *line) bool {
		its.byLife.Scan(func(_ uint64, queued inLine) bool {
			if p, _ := s.processes.Get(queued.id); p.begun() {
				begun = append(begun, p)
			}
			return true
		})
		return true
	})
	for _, p := range begun {
		s.lines.leave(p.lineID(s.Format), p)
		s.lines.enter(p.lineID(rules.WorkflowFormat), p)
	}
}
