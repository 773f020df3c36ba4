package fsm

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// grant is a handle grant: it gives a session scope access to a process. Grants are immutable.
type grant struct {
	Scope      registry.SessionScope            `codec:"1"`
	ProcessID  string                           `codec:"2,omitempty"`
	Descriptor registry.ProcessHandleDescriptor `codec:"3"`
}

// grantTable indexes the handle grants by scope and by process. Scopes are compared as pairs,
// because distinct scopes can have the same scope ID. See spec A18.
type grantTable struct {
	byScope tree[*grant]
	// byProcess and ofSession are derived from byScope and are not part of a snapshot. ofSession
	// counts each session's grants, including those of its frames.
	byProcess tree[*grant]
	ofSession map[string]int
	// bytes estimates the memory used by the grants.
	bytes int
	undo  *undoLog
}

func newGrantTable(undo *undoLog) grantTable {
	return grantTable{
		undo: undo,
		byScope: newTree(func(a, b *grant) bool {
			if order := compareScopes(a.Scope, b.Scope); order != 0 {
				return order < 0
			}
			return a.ProcessID < b.ProcessID
		}),
		byProcess: newTree(func(a, b *grant) bool {
			if a.ProcessID != b.ProcessID {
				return a.ProcessID < b.ProcessID
			}
			return compareScopes(a.Scope, b.Scope) < 0
		}),
		ofSession: make(map[string]int),
	}
}

// compareScopes orders scopes by session ID and then frame ID, with no frame first. That equals the
// order by session ID and scope ID, because a session's scope IDs differ only in their frame
// suffix.
func compareScopes(a, b registry.SessionScope) int {
	if order := strings.Compare(a.SessionID, b.SessionID); order != 0 {
		return order
	}
	return strings.Compare(a.AgentFrameID, b.AgentFrameID)
}

// get returns a scope's grant for a process, or nil.
func (t *grantTable) get(scope registry.SessionScope, processID string) *grant {
	g, _ := t.byScope.Get(&grant{Scope: scope, ProcessID: processID})
	return g
}

// put stores a grant, replacing any earlier one for the same scope and process.
func (t *grantTable) put(g *grant) {
	old, replaced := t.byScope.Set(g)
	if !replaced {
		t.ofSession[g.Scope.SessionID]++
	} else {
		t.bytes -= old.memory()
	}
	t.bytes += g.memory()
	t.byProcess.Set(g)
	if t.undo.active {
		t.undo.note(func() {
			if replaced {
				t.put(old)
			} else {
				t.remove(g)
			}
		})
	}
}

// remove removes a grant, which must be in the table.
func (t *grantTable) remove(g *grant) {
	if t.undo.active {
		t.undo.note(func() { t.put(g) })
	}
	t.byScope.Delete(g)
	t.byProcess.Delete(g)
	t.bytes -= g.memory()
	session := g.Scope.SessionID
	t.ofSession[session]--
	if t.ofSession[session] == 0 {
		delete(t.ofSession, session)
	}
}

// session returns the grants of a session and all its frames.
func (t *grantTable) session(sessionID string) []*grant {
	var grants []*grant
	concrete(t.byScope).Ascend(&grant{Scope: registry.SessionScope{SessionID: sessionID}}, func(g *grant) bool {
		if g.Scope.SessionID != sessionID {
			return false
		}
		grants = append(grants, g)
		return true
	})
	return grants
}

// process returns up to most grants for a process, across all scopes.
func (t *grantTable) process(processID string, most int) []*grant {
	var grants []*grant
	concrete(t.byProcess).Ascend(&grant{ProcessID: processID}, func(g *grant) bool {
		if g.ProcessID != processID || len(grants) == most {
			return false
		}
		grants = append(grants, g)
		return true
	})
	return grants
}

// checkRoom rejects a grant count that exceeds the per-session limit. See spec A16.
func (t *grantTable) checkRoom(sessionID string, count int) *registry.Error {
	if count <= registry.MaxGrantsPerSession {
		return nil
	}
	return overLimit(registry.CodeTooLarge, registry.MaxGrantsPerSession, uint64(count), registry.Fields{Field: "grants", SessionID: sessionID})
}

// GrantHandle is the command for spec 5.4.
type GrantHandle struct {
	Grant grant `codec:"1"`
}

// RevokeHandle is the command for spec 5.5.
type RevokeHandle struct {
	Scope     registry.SessionScope `codec:"1"`
	ProcessID string                `codec:"2,omitempty"`
}

// TransferHandleGrants is the command for spec 5.6. The grants are checked in the order of
// ProcessIDs.
type TransferHandleGrants struct {
	From       registry.SessionScope `codec:"1"`
	To         registry.SessionScope `codec:"2"`
	ProcessIDs []string              `codec:"3,omitempty"`
}

// DeleteSessionProcessState is the command for spec 5.11.
type DeleteSessionProcessState struct {
	SessionID string `codec:"1,omitempty"`
}

// NewGrantHandle returns the command that creates a handle grant.
func NewGrantHandle(scope registry.SessionScope, processID string, descriptor registry.ProcessHandleDescriptor) *GrantHandle {
	return &GrantHandle{Grant: grant{Scope: scope, ProcessID: processID, Descriptor: descriptor}}
}

func (*GrantHandle) Kind() Kind               { return KindGrantHandle }
func (*RevokeHandle) Kind() Kind              { return KindRevokeHandle }
func (*TransferHandleGrants) Kind() Kind      { return KindTransferHandleGrants }
func (*DeleteSessionProcessState) Kind() Kind { return KindDeleteSessionProcessState }

func (c *GrantHandle) processes() []string          { return []string{c.Grant.ProcessID} }
func (c *RevokeHandle) processes() []string         { return []string{c.ProcessID} }
func (c *TransferHandleGrants) processes() []string { return c.ProcessIDs }

// apply also accepts a finished process.
func (c *GrantHandle) apply(s *state, _ Command) Result {
	g := c.Grant
	p, ok := s.processes.Get(g.ProcessID)
	if !ok {
		return unknownProcess(g.ProcessID)
	}
	if s.grants.get(g.Scope, g.ProcessID) == nil {
		session := g.Scope.SessionID
		if refusal := s.grants.checkRoom(session, s.grants.ofSession[session]+1); refusal != nil {
			return Result{Refusal: refusal}
		}
	}
	// Share the row's ID string to save memory.
	g.ProcessID = p.id
	s.changed(p, registry.ChangeGrant, 0)
	s.makePermanent(p)
	s.grants.put(&g)
	return Result{}
}

// apply does nothing if the grant or the process does not exist.
func (c *RevokeHandle) apply(s *state, _ Command) Result {
	if g := s.grants.get(c.Scope, c.ProcessID); g != nil {
		s.Revision++
		s.noteGrantChange(g)
		s.grants.remove(g)
	}
	return Result{}
}

// apply checks all grants before it moves any. A duplicate ID is rejected, as it would be if the
// grants were moved one by one, unless the two scopes are equal.
func (c *TransferHandleGrants) apply(s *state, _ Command) Result {
	from, to := c.From, c.To
	moving := make([]*grant, 0, len(c.ProcessIDs))
	seen := make(map[string]bool, len(c.ProcessIDs))
	added := 0
	for _, id := range c.ProcessIDs {
		g := s.grants.get(from, id)
		if g == nil || seen[id] && from != to {
			return refuse(registry.CodeNotGranted, registry.Fields{ProcessID: id, SessionID: from.SessionID})
		}
		seen[id] = true
		moving = append(moving, g)
		if s.grants.get(to, id) == nil {
			added++
		}
	}
	if from == to || len(moving) == 0 {
		return Result{}
	}
	if from.SessionID != to.SessionID {
		if refusal := s.grants.checkRoom(to.SessionID, s.grants.ofSession[to.SessionID]+added); refusal != nil {
			return Result{Refusal: refusal}
		}
	}
	s.moveGrants(moving, to)
	return Result{}
}

// moveGrants moves grants to another scope in one revision.
func (s *state) moveGrants(moving []*grant, to registry.SessionScope) {
	s.Revision++
	for _, g := range moving {
		s.noteGrantChange(g)
		moved := *g
		moved.Scope = to
		s.grants.remove(g)
		s.grants.put(&moved)
	}
}

// apply fits in one entry, because a session's grants and the processes that wake it are both
// limited.
func (c *DeleteSessionProcessState) apply(s *state, _ Command) Result {
	report := &registry.ProcessSessionDeleteReport{SessionID: c.SessionID, OrphanedProcessIDs: []string{}, PreservedProcessIDs: []string{}}
	revoked, targeting := s.grants.session(c.SessionID), []string(nil)
	if targets := s.wakeTargets[c.SessionID]; targets != nil {
		targeting = targets.Keys()
	}
	if len(revoked) == 0 && len(targeting) == 0 {
		return Result{DeletedSession: report}
	}
	s.Revision++
	lost := make([]string, 0, len(revoked))
	for _, g := range revoked {
		s.noteGrantChange(g)
		s.grants.remove(g)
		lost = append(lost, g.ProcessID)
	}
	report.RevokedHandleCount = uint64(len(revoked))
	slices.Sort(lost)
	for _, id := range slices.Compact(lost) {
		p, _ := s.processes.Get(id)
		switch {
		case p.ended():
		case len(s.grants.process(id, 1)) == 0:
			report.OrphanedProcessIDs = append(report.OrphanedProcessIDs, id)
		default:
			report.PreservedProcessIDs = append(report.PreservedProcessIDs, id)
		}
	}
	for _, id := range targeting {
		p, _ := s.processes.Get(id)
		changed := *p
		changed.details = new(*p.details)
		changed.wakeTarget = nil
		changed.updatedAtMs, changed.revision = s.ClockMs, s.Revision
		s.noteChange(&changed, registry.ChangeWakeTarget, 0)
		s.put(p, &changed)
	}
	return Result{DeletedSession: report}
}

// HasHandleGrant reports whether exactly this scope has a grant for the process. See spec 5.9.
func (v View) HasHandleGrant(scope registry.SessionScope, processID string) bool {
	return v.state.grants.get(scope, processID) != nil
}

// ListHandleGrants returns a page of the grants of exactly this scope with their current records,
// ordered by process ID. See spec 5.7 and A15.
func (v View) ListHandleGrants(scope registry.SessionScope, request registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return v.grantEntries(scope, request, listHandleGrants, func(*process) bool { return true })
}

// ListLiveHandleGrants is like ListHandleGrants but omits finished processes. See spec 5.8 and A15.
func (v View) ListLiveHandleGrants(scope registry.SessionScope, request registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return v.grantEntries(scope, request, listLiveHandleGrants, func(p *process) bool { return !p.ended() })
}

func (v View) grantEntries(scope registry.SessionScope, request registry.PageRequest, list byte, wanted func(*process) bool) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	p, err := newPager[registry.ProcessHandleGrantEntry](request, list)
	if err != nil {
		return p.page, err
	}
	v.state.grants.byScope.Ascend(&grant{Scope: scope, ProcessID: p.after}, func(g *grant) bool {
		if g.Scope != scope {
			return false
		}
		if g.ProcessID == p.after {
			return true
		}
		if !p.more(g.ProcessID) {
			return false
		}
		if row, _ := v.state.processes.Get(g.ProcessID); wanted(row) {
			record := row.Record()
			return p.add(registry.ProcessHandleGrantEntry{Grant: g.show(), Record: record}, g.size()+pageBytes(&record))
		}
		return true
	})
	return p.page, nil
}

// HandleGrantsForProcess returns a page of a process's grants, ordered by session ID and scope ID.
// See spec 5.10 and A15.
func (v View) HandleGrantsForProcess(id string, request registry.PageRequest) (registry.Page[registry.ProcessHandleGrant], error) {
	row, ok := v.state.processes.Get(id)
	if !ok {
		return registry.Page[registry.ProcessHandleGrant]{}, notFound(id)
	}
	p, err := newPager[registry.ProcessHandleGrant](request, listProcessGrants)
	if err != nil {
		return p.page, err
	}
	var after registry.SessionScope
	if request.Token != "" {
		var life uint64
		if life, after, err = parseScopeCursor(p.after); err != nil {
			return p.page, err
		}
		if v.state.inLife(id, life) == nil {
			return p.page, lifeEnded(id, "grants")
		}
	}
	v.state.grants.byProcess.Ascend(&grant{ProcessID: id, Scope: after}, func(g *grant) bool {
		if g.ProcessID != id {
			return false
		}
		if g.Scope == after {
			return true
		}
		if !p.more(scopeCursor(row.life, g.Scope)) {
			return false
		}
		return p.add(g.show(), g.size())
	})
	return p.page, nil
}

// show returns the public form of a grant.
func (g *grant) show() registry.ProcessHandleGrant {
	return registry.ProcessHandleGrant{SessionID: g.Scope.SessionID, ProcessID: g.ProcessID, Descriptor: g.Descriptor}
}

// size estimates the size of a grant on the wire.
func (g *grant) size() int {
	size := 64 + len(g.Scope.SessionID) + len(g.ProcessID)
	for _, text := range []*string{g.Descriptor.Kind, g.Descriptor.Label} {
		if text != nil {
			size += len(*text)
		}
	}
	return size
}

// scopeCursor encodes the page cursor of HandleGrantsForProcess: the process's generation and the
// scope of the last grant read.
func scopeCursor(life uint64, scope registry.SessionScope) string {
	cursor := binary.BigEndian.AppendUint64(nil, life)
	cursor = binary.BigEndian.AppendUint16(cursor, uint16(len(scope.SessionID)))
	return string(cursor) + scope.SessionID + scope.AgentFrameID
}

func parseScopeCursor(cursor string) (life uint64, scope registry.SessionScope, err error) {
	if len(cursor) < 10 {
		return 0, scope, errForeignToken()
	}
	life = binary.BigEndian.Uint64([]byte(cursor[:8]))
	session := int(binary.BigEndian.Uint16([]byte(cursor[8:10])))
	rest := cursor[10:]
	if session > len(rest) {
		return 0, scope, errForeignToken()
	}
	return life, registry.SessionScope{SessionID: rest[:session], AgentFrameID: rest[session:]}, nil
}

// noteGrantChange is noteChange for a grant that was changed or removed.
func (s *state) noteGrantChange(g *grant) {
	// The process exists, because remove deletes a process and its grants together.
	p, _ := s.processes.Get(g.ProcessID)
	s.noteChange(p, registry.ChangeGrant, 0)
}
