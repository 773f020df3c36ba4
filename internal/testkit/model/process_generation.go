package model

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// ContinueProcess models spec A32 for processes that have no steps and no retried copies.
type ContinueProcess struct {
	ProcessID string
	How       registry.Continuation
	By        registry.Author
	// PrefersBusy chooses the error for a stale failure job that also awaits a handler. Both are right.
	PrefersBusy bool
}

func (op ContinueProcess) step(s *State) Answer {
	return s.withProcess(op.ProcessID, func(old *Process) Answer {
		switch disposition := old.Registration.Disposition; {
		case old.State == registry.StateRunning, old.State == registry.StateCompleted,
			disposition == registry.ExternallyOwned, disposition == registry.OwnerBound && !op.How.IncludeOnce && !old.neverStarted():
			return refuse(registry.CodeInvalidArgument, op.ProcessID)
		case s.IsBusy(old), s.AwaitsHandler(old) && (op.PrefersBusy || !s.IsStaleHandler(old)):
			return refuse(registry.CodeBusy, op.ProcessID)
		case s.wouldBeStopped(old), s.IsStaleHandler(old):
			return refuse(registry.CodeInvalidArgument, op.ProcessID)
		case s.IsDuplicate(old):
			return refuse(registry.CodeAlreadyExists, op.ProcessID)
		}
		p := &Process{
			Registration: old.Registration, Hash: old.Hash, State: registry.StateRunning, CreatedAtMs: s.ClockMs, BeganMs: s.LeaseTimeMs,
			Acked: map[uint64]bool{}, Lease: Lease{Fencing: old.Lease.Fencing}, FirstLife: old.FirstLife, Earlier: old.clone(),
			Merged: old.Merged, AncestorKey: old.AncestorKey, Reliers: old.Reliers, Successor: old.Successor, SignalIDs: old.SignalIDs,
		}
		p.Earlier.Earlier = nil
		p.Runs.FailureOf = old.Runs.FailureOf
		p.inheritStreams(old, op.How.Restart)
		s.Archive.retain(old.Earlier)
		p.NotBeforeMs, p.Runs.NotBeforeMs = old.NotBeforeMs, old.Runs.NotBeforeMs
		if !op.How.Restart {
			p.ExternalRef, p.Events = old.ExternalRef, keptEvents(old)
		} else {
			p.carry(submitted(old.Events))
			p.Runs.Warnings = s.restartWarnings(old)
		}
		if !op.How.Restart && s.HasVersions {
			p.InheritsVersion, p.Runs.HandlerVersion, p.Runs.Lenient = old.hasItsVersion(), old.Runs.HandlerVersion, old.Runs.Lenient
			p.Runs.Workflow = old.languageOfVersion()
			if language := old.markedLanguage(); language != "" {
				p.Runs.Journal, p.Runs.Language = registry.JournalTurns, language
			}
		}
		lives := append(slices.Clone(old.PastLives), registry.PastLife{
			Life: old.Life, State: old.State, Code: old.Output.Code, Message: firstBytes(old.Output.Message, 256), EndedAtMs: old.recordAnswer().Record.EndedAtMs,
			ContinuedAtMs: s.ClockMs, By: op.By, Reason: op.How.Reason, KeptEvents: uint64(len(p.Events)),
		})
		if old.Runs.Workflow != "" && !op.How.Restart {
			lives[len(lives)-1].IntactTrace = intactEvents(old)
		}
		s.changed(p)
		if newest := &lives[len(lives)-1]; s.ShowsSteps && op.How.Restart {
			newest.Epoch = p.Revision
		} else if s.ShowsSteps {
			newest.Epoch = old.epoch()
		}
		if op.How.Restart && p.derivesKeys() {
			p.Registration.Parent = new(*old.Registration.Parent)
			p.Registration.Parent.KeyEpoch = p.Revision
		}
		p.Life, p.PastLives = p.Revision, lives[max(0, len(lives)-8):]
		s.Processes[op.ProcessID] = p
		if s.KeepsRelied {
			s.failInCycle(p)
		}
		return p.recordAnswer()
	})
}

// neverStarted reports whether a child was canceled for its parent before its first start.
func (p *Process) neverStarted() bool {
	return p.Runs.Cancellation != nil && p.Runs.Cancellation.ByParent && p.FirstStarted == nil && p.Earlier == nil
}

// wouldBeStopped reports whether its parent would stop the next generation of a process.
func (s *State) wouldBeStopped(p *Process) bool {
	return s.isStopped(&Process{Registration: p.Registration, State: registry.StateRunning, Life: s.Revision + 1})
}

func keptEvents(old *Process) (kept []Event) {
	for _, e := range old.Events {
		core := slices.ContainsFunc(completeTypes(nil), func(t registry.ProcessEventType) bool { return t.Name == e.EventType })
		if !core && e.Semantics.Terminal == nil {
			e.Sequence, e.Semantics.Wake = uint64(len(kept))+1, nil
			kept = append(kept, e)
		}
	}
	return kept
}

// intactEvents models intact_trace for a workflow, as in spec 17.5. The model makes no cuts, so only
// entries that an earlier continue has not counted as intact end the count.
func intactEvents(old *Process) uint64 {
	kept := keptEvents(old)
	if len(old.PastLives) > 0 {
		previous := old.PastLives[len(old.PastLives)-1]
		for _, e := range kept {
			isEntry := e.EventType == "work.step" || strings.HasPrefix(e.ReplayKey, answerKey)
			if isEntry && previous.IntactTrace < e.Sequence && e.Sequence <= previous.KeptEvents {
				return e.Sequence - 1
			}
		}
	}
	return uint64(len(kept))
}

// EarlierEvents models spec 5.46.
type EarlierEvents struct{ ProcessID string }

func (op EarlierEvents) step(s *State) Answer {
	return s.withProcess(op.ProcessID, func(p *Process) (a Answer) {
		for i := 0; p.Earlier != nil && i < len(p.Earlier.Events); i++ {
			a.Events = append(a.Events, p.Earlier.Events[i].ProcessEvent)
		}
		return a
	})
}

// generation returns a generation of a process, or nil if it is not retained.
func (s *State) generation(id string, life uint64) *Process {
	if p := s.lifeAt(id, life); p != nil && p.Life == life {
		return p
	}
	return nil
}

// lifeAt returns the generation that a process had at a revision, or nil if it is not retained.
func (s *State) lifeAt(id string, revision uint64) *Process {
	p := s.Processes[id]
	for p != nil && p.Life > revision {
		p = p.Earlier
	}
	return p
}
