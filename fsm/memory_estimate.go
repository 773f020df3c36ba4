package fsm

import "github.com/holdfast-registry/holdfast/internal/core/rules"

// Approximate memory overhead of each row, including indexes but not strings. The totals are
// estimates for the leader's state quota. Apply never reads them, so they may change at any time.
const (
	processBytes    = 576
	eventBytes      = 64 // plus 128 in event.size
	keyBytes        = 48
	grantBytes      = 192
	sessionBytes    = 384
	tokenBytes      = 1024
	groupBytes      = 24
	revocationBytes = 256
	// scheduleBytes includes the row's strings.
	scheduleBytes = 1536
	// limitBytes applies to a limit, a key in use, a rate window, a turn or a pruned lease.
	limitBytes    = 256
	lineBytes     = 768
	bulkBytes     = 4096
	bulkItemBytes = 160
	// treeEntryBytes applies to an entry in one of the indexes of trees.
	treeEntryBytes = 96
	// keyEntryBytes applies to an entry in the index of keys.
	keyEntryBytes    = 112
	mergeBytes       = 144
	relianceBytes    = 128
	recentGrantBytes = 96
	streamBytes      = 256
	streamTokenBytes = 48
	// valueBytes applies to the row of a large value, with its strings and its reference.
	valueBytes = 512
	// finishBytes applies to an entry in the archive's backlog.
	finishBytes = 128
	permitBytes = 640
	budgetBytes = 768
)

// memory estimates the memory used by a process, excluding its own events.
func (p *process) memory() int {
	declared := p.Registration()
	declared.EventTypes = rules.DeclaredEventTypes(declared.EventTypes) // all processes share the core types
	bytes := processBytes + rules.RegistrationMemory(&declared) + p.inbox.memory() + p.lineage.memory()
	if ref := p.externalRef; ref != nil {
		bytes += len(ref.Metadata)
	}
	if p.ran != nil {
		bytes += stepFactsSize(p.ran) + usageSize(p.ran.Usage) + failureLinksSize(p.ran)
	}
	for i := 0; p.past != nil && i < len(p.past.lives); i++ {
		bytes += pastLifeSize(&p.past.lives[i])
	}
	if earlier := p.earlier(); earlier != nil {
		bytes += earlier.bytes
	}
	for _, key := range declared.LimitKeys {
		bytes += keyBytes + len(key)
	}
	return bytes
}

// ownBytes is the memory of a process with its events, but without its previous generation.
func (p *process) ownBytes() int {
	if earlier := p.earlier(); earlier != nil {
		return p.bytes - earlier.bytes
	}
	return p.bytes
}

func (f *finish) memory() int {
	if f.removed != nil {
		return finishBytes + f.removed.bytes
	}
	return finishBytes
}

func (e *event) memory() int {
	if e.ReplayKey != "" {
		return eventBytes + keyBytes + e.size()
	}
	return eventBytes + e.size()
}

func (r *stream) memory() int {
	// The buffer is on average an eighth larger than its text.
	return streamBytes + len(r.Name) + len(r.Text)*9/8 + r.marksSize + len(r.Tokens)*streamTokenBytes
}

func (w *permit) memory() int {
	return permitBytes + len(w.Path) + 2*namesSize(w.LimitKeys, 32) + amountBytes*(len(w.Estimate)+len(w.Outer))
}

func (g *grant) memory() int {
	bytes := grantBytes + len(g.Scope.SessionID) + len(g.Scope.AgentFrameID)
	for _, text := range []*string{g.Descriptor.Kind, g.Descriptor.Label} {
		if text != nil {
			bytes += len(*text)
		}
	}
	return bytes
}

func (l *lines) memory() int {
	return (l.limits.Len()+l.keys.Len()+l.windows.Len()+l.turns.Len()+l.prunedLeases.Len())*limitBytes + l.all.Len()*lineBytes + l.recentGrants*recentGrantBytes + l.permits.bytes
}

// memory leaves out the index of finished children, because a child enters it as it leaves those of
// running processes.
func (t *trees) memory() int {
	return (t.caused.Len()+t.children.Len()+t.copies.Len()+len(t.descendants))*treeEntryBytes + t.waitBytes
}

func (x *keyIndex) memory() int { return (x.holders.Len() + x.waits.Len()) * keyEntryBytes }

// waitMemory estimates the memory of a suspension or a late call. p may be nil. It takes the first ID
// in a list of children as typical, because it runs whenever a child finishes.
func (p *process) waitMemory() (bytes int) {
	if p == nil || p.ran == nil {
		return 0
	}
	if call := p.ran.LateCall; call != nil {
		return len(call.Path)
	}
	if p.ran.Parked == nil {
		return 0
	}
	for _, wait := range p.ran.Parked.Children {
		if ids := wait.ProcessIDs; len(ids) > 0 {
			bytes += len(ids) * (24 + len(ids[0]))
		}
	}
	return bytes + waitNamesSize(p.ran.Parked)
}

func (t *bulks) memory() int { return len(t.rows)*bulkBytes + t.items*bulkItemBytes }

// Bytes estimates the memory used by the state. The result is the same on all members, and after a
// restore.
func (v View) Bytes() uint64 {
	s := v.state
	bytes := s.bytes
	bytes += s.grants.bytes
	bytes += s.schedules.bytes
	bytes += s.lines.memory()
	bytes += s.trees.memory()
	bytes += s.keyed.memory()
	bytes += s.merges.bytes
	bytes += s.signalIDs.bytes
	bytes += s.reliances.byHolder.Len() * relianceBytes
	bytes += s.streams.bytes
	bytes += s.values.bytes
	bytes += s.archive.bytes
	bytes += s.outboxes.bytes
	bytes += s.bulks.memory()
	bytes += s.sessions.rows.Len() * sessionBytes
	bytes += s.tokens.rows.Len() * tokenBytes
	bytes += s.tokens.groupBytes
	bytes += s.revocations.Len() * revocationBytes
	bytes += s.budgets.rows.Len() * budgetBytes
	return uint64(bytes) + s.sessions.all.bytes
}

// Grows reports whether a command would add data that only deletion can reclaim: a generation, a
// merged ID, a non-terminal event, a handle grant, a schedule or a stream token. A retry of an
// earlier write adds nothing.
func (v View) Grows(c *Command) bool {
	if c.Session != nil && v.Answered(c.Session.ID, c.Session.Sequence) {
		return false
	}
	switch body := c.Body.(type) {
	case *RegisterProcess:
		p, _ := v.state.registered(&body.Registration)
		return p == nil
	case *SignalOrRegister:
		return v.Grows(&Command{Body: &body.Register})
	case *AppendEvent:
		p, ok := v.state.processes.Get(body.ProcessID)
		if !ok || body.Terminal != nil || body.End != nil || body.Refusal != nil {
			return false
		}
		return body.Replay == nil || p.withKey(body.Replay.Key) == nil
	case *GrantHandle:
		return v.state.grants.get(body.Grant.Scope, body.Grant.ProcessID) == nil
	case *ChangeSchedule:
		if body.Row.Version == 0 && body.Row.Spec() != nil {
			return true
		}
		for i := range body.Jobs {
			if _, ok := v.state.processes.Get(body.Jobs[i].Registration.ID); !ok {
				return true
			}
		}
	case *ContinueProcesses:
		return body.Refusal == nil
	case *CreateStreamToken:
		return true
	case *StepBulk:
		return len(body.Lives) > 0
	case *Batch:
		for i := range body.commands {
			if v.Grows(&body.commands[i]) {
				return true
			}
		}
	}
	return false
}
