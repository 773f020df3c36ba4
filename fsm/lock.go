package fsm

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides which processes are locks, and keeps them apart from jobs. See spec 20.1.

// LockFormat is the first format that stores which processes are locks, and the bounds of their leases.
const LockFormat = 8

func (p *process) setLock(lock bool) {
	if lock != p.lock {
		p.details = new(*p.details)
		p.lock = lock
	}
}

// markLock must follow each change of a registration. An older format stores no mark, so there the
// registration decides in place of the argument.
func (s *state) markLock(p *process, lock bool) {
	if s.Format < LockFormat && p.common.Disposition == registry.ExternallyOwned {
		r := p.Registration()
		lock = rules.MayBeLock(&r) && (rules.HasLockMark(&r) || rules.IsPlainLock(&r))
	}
	p.setLock(lock)
}

// convertToLock marks a process that AcquireLock takes, unless that process cannot be a lock.
func (p *process) convertToLock() {
	if !p.lock {
		p.setLock(rules.MayBeLock(new(p.Registration())))
	}
}

// isLock reports whether apply follows the rules for locks. Reads use the mark in any format. p may be nil.
func (s *state) isLock(p *process) bool { return p != nil && p.lock && s.Format >= LockFormat }

// createsLock is like isLock for a process that is about to be registered.
func (s *state) createsLock(c *RegisterProcess) bool {
	r := &c.Registration
	return s.Format >= LockFormat && rules.MayBeLock(r) && (c.Lock || c.Temporary || rules.HasLockMark(r))
}

// moveInLimits counts a process against limits and shares, unless it is a lock. Either version may be nil.
func (s *state) moveInLimits(old, p *process) {
	if s.isLock(old) {
		old = nil
	}
	if s.isLock(p) {
		p = nil
	}
	s.lines.move(old, p, s.Format)
	s.lines.moveShares(old, p)
}

// exemptLocksFromLimits must run just before the format is raised to [LockFormat].
func (s *state) exemptLocksFromLimits() {
	s.processes.Scan(func(_ string, p *process) bool {
		if p.lock {
			s.moveInLimits(p, nil)
		}
		return true
	})
}

// isHeldLock reports whether only the holder may finish a process, and no prune may delete it.
func (s *state) isHeldLock(p *process) bool { return s.isLock(p) && s.live(p.lease) }

// checkHolder rejects a command that would finish a held lock, unless the command has passed checkFence
// with a fence.
func (s *state) checkHolder(c Command, p *process) *registry.Error {
	if c.Fence != nil || !s.isHeldLock(p) {
		return nil
	}
	return refuse(registry.CodeFenced, registry.Fields{ProcessID: p.id, Field: rules.FieldLock, FencingToken: new(p.fencing)}).Refusal
}

// WithoutLocks returns a view whose process listings and searches omit locks.
func (v View) WithoutLocks() View {
	v.withoutLocks = true
	return v
}

// IsLock reports whether a process exists and is a lock.
func (v View) IsLock(id string) bool {
	p, ok := v.state.processes.Get(id)
	return ok && p.lock
}

// ProcessesOf returns the IDs of the existing processes that a command is meant for.
func ProcessesOf(c Command) (ids []string) {
	switch body := c.Body.(type) {
	case *Batch:
		for _, operation := range body.commands {
			ids = append(ids, ProcessesOf(operation)...)
		}
	case *AppendEvent:
		ids = []string{body.ProcessID}
	case *RaiseBudget:
		ids = []string{body.ProcessID}
	case interface{ processes() []string }:
		ids = body.processes()
	}
	return ids
}
