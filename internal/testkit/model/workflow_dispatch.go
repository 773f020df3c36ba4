package model

import "github.com/holdfast-registry/holdfast/registry"

// This file models spec 17.1.

// handlersFor returns the versions of a claim's handlers by their language, which is "" for a plain one.
// preferred is the language in which it starts jobs.
func (op ClaimNext) handlersFor(kind string) (versions map[string]uint32, preferred string) {
	versions = map[string]uint32{"": op.versionFor(kind)}
	for _, declared := range op.Workflows {
		if declared.Kind != kind {
			continue
		}
		preferred = declared.Language
		versions[preferred] = declared.Version
		if !declared.AlsoPlain {
			delete(versions, "")
		}
	}
	return versions, preferred
}

func (op ClaimNext) hasHandler(n Needs) bool {
	versions, preferred := op.handlersFor(n.Kind)
	if !n.Begun && preferred != n.Workflow {
		return true
	}
	version, declared := versions[n.Workflow]
	return declared && version >= n.Version
}

// markOf returns the workflow and the version of a process after a claim.
func (op ClaimNext) markOf(p *Process) (string, uint32) {
	if p.hasItsVersion() {
		return p.Runs.Workflow, p.Runs.HandlerVersion
	}
	versions, language := op.handlersFor(p.Registration.Identity.Kind)
	if _, plain := versions[""]; plain && p.Registration.Disposition == registry.OwnerBound {
		language = ""
	}
	return language, versions[language]
}

// languageOfVersion tells which sort of handler gave a process its version.
func (p *Process) languageOfVersion() string {
	if p.Origin == 0 || p.hasItsVersion() {
		return p.Runs.Workflow
	}
	return p.Earlier.Runs.Workflow
}

func (p *Process) keepsItsHandler() bool {
	return p.hasItsVersion() || p.Origin != 0 && p.Registration.Disposition == registry.OwnerBound
}

func (p *Process) cleanupMs() uint64 {
	if p.Registration.Policy.CleanupMs == 0 && p.Runs.Workflow != "" {
		return 60 * 60 * 1000
	}
	return p.Registration.Policy.CleanupMs
}
