package model

import (
	"crypto/sha256"
	"fmt"
	"slices"
)

// Needs is what a process requires of a claim, besides its kind. See spec 9.13 and 11.2.
type Needs struct {
	Kind        string
	Version     uint32
	DerivedKeys bool
	Suspect     bool
	LargeValues bool
	Workflow    string
	Begun       bool
	Journal     string
	Language    string
}

func (s *State) needs(p *Process) Needs {
	return Needs{
		p.Registration.Identity.Kind, p.Runs.HandlerVersion, p.derivesKeys() || p.Successor != nil, p.isSuspect(), p.hasLargeValues(),
		p.languageOfVersion(), s.HasWorkflows && p.keepsItsHandler(), p.Runs.Journal, p.markedLanguage(),
	}
}

func (p *Process) derivesKeys() bool {
	return p.Registration.Parent != nil && p.Registration.Parent.KeyID != ""
}

func (op ClaimNext) versionFor(kind string) uint32 {
	for _, declared := range op.HandlerVersions {
		if declared.Kind == kind {
			return declared.Version
		}
	}
	return 0
}

func (s *State) meets(op ClaimNext, n Needs) bool {
	if n.Suspect && s.RunsSuspect(op) || n.LargeValues && !op.LargeValues || !op.replaysJournal(n) {
		return false
	}
	return (len(op.Kinds) == 0 || slices.Contains(op.Kinds, n.Kind)) && op.hasHandler(n) && (op.DerivesKeys || !n.DerivedKeys)
}

// ReadyFor returns those of the ready processes that a claim may take.
func (s *State) ReadyFor(op ClaimNext) []*Process {
	return slices.DeleteFunc(s.Ready(op.Kinds), func(p *Process) bool { return !s.meets(op, s.needs(p)) })
}

// hasItsVersion reports whether the handler version of a process is final, even if it is 0.
func (p *Process) hasItsVersion() bool {
	returned := !p.Lease.Held && p.Runs.Attempts == 0 && len(p.Runs.PastLeases) == 0
	hasSteps := slices.ContainsFunc(p.Events, func(e Event) bool { return e.EventType == "work.step" })
	return p.Runs.HandlerVersion != p.lowestVersion() || p.Runs.Workflow != "" || p.InheritsVersion || p.FirstStarted != nil && !returned || hasSteps
}

// keyFor returns the idempotency key of a path. See spec 9.3.
func (p *Process) keyFor(path string) string {
	id, epoch := p.Registration.ID, p.epoch()
	if link := p.Registration.Parent; p.derivesKeys() {
		id, epoch = link.KeyID, link.KeyEpoch
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s\n%d\n%s", id, epoch, path))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}
