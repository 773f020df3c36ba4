package fsm

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/registry"
)

// grant lets a scope address a process. Grants are immutable and replaced
// whole.
type grant struct {
	Scope      registry.SessionScope            `codec:"1"`
	ProcessID  string                           `codec:"2,omitempty"`
	Descriptor registry.ProcessHandleDescriptor `codec:"3"`
}

// grantTable holds the grants by scope and the same ones by process. A scope is
// compared as the pair that it is: its joined text is not injective. Spec A18.
type grantTable struct {
	byScope *btree.BTreeG[*grant]
	// byProcess and ofSession are derived from byScope and never part of a
	// snapshot. ofSession counts the grants of a session, frames included.
	byProcess *btree.BTreeG[*grant]
	ofSession map[string]int
	// bytes is about how much memory the grants take.
	bytes int
	undo  *undoLog
}

func newGrantTable(undo *undoLog) grantTable {
	return grantTable{
		undo: undo,
		byScope: btree.NewBTreeGOptions(func(a, b *grant) bool {
			if order := compareScopes(a.Scope, b.Scope); order != 0 {
				return order < 0
			}
			return a.ProcessID < b.ProcessID
		}, btree.Options{NoLocks: true}),
		byProcess: btree.NewBTreeGOptions(func(a, b *grant) bool {
			if a.ProcessID != b.ProcessID {
				return a.ProcessID < b.ProcessID
			}
			return compareScopes(a.Scope, b.Scope) < 0
		}, btree.Options{NoLocks: true}),
		ofSession: make(map[string]int),
	}
}

// compareScopes orders scopes by session id and then frame id, none first. That
// is also the order by session id and then scope id, since the scope ids of one
// session differ in nothing but the frame at their end.
func compareScopes(a, b registry.SessionScope) int {
	if order := strings.Compare(a.SessionID, b.SessionID); order != 0 {
		return order
	}
	return strings.Compare(a.AgentFrameID, b.AgentFrameID)
}

// get returns the grant of a scope, nil when it has none.
func (t *grantTable) get(scope registry.SessionScope, processID string) *grant {
	g, _ := t.byScope.Get(&grant{Scope: scope, ProcessID: processID})
	return g
}

// put stores a grant over an earlier one of its scope and process.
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
	if t.ofSession[session]--; t.ofSession[session] == 0 {
		delete(t.ofSession, session)
	}
}

// session returns the grants of a session, of all its frames.
func (t *grantTable) session(sessionID string) []*grant {
	var grants []*grant
	t.byScope.Ascend(&grant{Scope: registry.SessionScope{SessionID: sessionID}}, func(g *grant) bool {
		if g.Scope.SessionID != sessionID {
			return false
		}
		grants = append(grants, g)
		return true
	})
	return grants
}

// process returns the grants of a process, of all scopes, and at most the given number.
func (t *grantTable) process(processID string, most int) []*grant {
	var grants []*grant
	t.byProcess.Ascend(&grant{ProcessID: processID}, func(g *grant) bool {
		if g.ProcessID != processID || len(grants) == most {
			return false
		}
		grants = append(grants, g)
		return true
	})
	return grants
}

// checkRoom refuses a number of grants that is over the limit of a session. Spec A16.
func (t *grantTable) checkRoom(sessionID string, count int) *registry.Error {
	if count <= registry.MaxGrantsPerSession {
		return nil
	}
	return overLimit(registry.CodeTooLarge, registry.MaxGrantsPerSession, uint64(count), registry.Fields{Field: "grants", SessionID: sessionID})
}

// GrantHandle is GrantHandle of spec 5.4.
type GrantHandle struct {
	Grant grant `codec:"1"`
}

// RevokeHandle is RevokeHandle of spec 5.5.
type RevokeHandle struct {
	Scope     registry.SessionScope `codec:"1"`
	ProcessID string                `codec:"2,omitempty"`
}

// TransferHandleGrants is TransferHandleGrants of spec 5.6. The grants are
// checked in the order of the ids.
type TransferHandleGrants struct {
	From       registry.SessionScope `codec:"1"`
	To         registry.SessionScope `codec:"2"`
	ProcessIDs []string              `codec:"3,omitempty"`
}

// DeleteSessionProcessState is DeleteSessionProcessState of spec 5.11.
type DeleteSessionProcessState struct {
	SessionID string `codec:"1,omitempty"`
}

// NewGrantHandle makes the command body of a grant.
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

// Ended processes may be granted too.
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
	// The grant shares the text of its row's id.
	g.ProcessID = p.id
	s.changed(p, registry.ChangeGrant, 0)
	s.grants.put(&g)
	return Result{}
}

// Without the grant, or the process, it does nothing.
func (c *RevokeHandle) apply(s *state, _ Command) Result {
	if g := s.grants.get(c.Scope, c.ProcessID); g != nil {
		s.Revision++
		s.noteGrantChange(g)
		s.grants.remove(g)
	}
	return Result{}
}

// All grants are checked before the first one is moved. An id that comes twice is refused, as
// it would be if the grants were moved one by one, unless both scopes are the same.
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

// moveGrants moves grants to another scope, under one revision.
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

// Both the grants of a session and the processes that wake it are bounded, so one
// entry is enough.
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
		changed.wakeTarget = nil
		changed.updatedAtMs, changed.revision = s.ClockMs, s.Revision
		s.noteChange(&changed, registry.ChangeWakeTarget, 0)
		s.put(p, &changed)
	}
	return Result{DeletedSession: report}
}

// HasHandleGrant tells whether exactly this scope holds a process. Spec 5.9.
func (v View) HasHandleGrant(scope registry.SessionScope, processID string) bool {
	return v.state.grants.get(scope, processID) != nil
}

// ListHandleGrants reads one page of the grants of exactly this scope, with the
// current records, by process id ascending. Spec 5.7, A15.
func (v View) ListHandleGrants(scope registry.SessionScope, request registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
	return v.grantEntries(scope, request, listHandleGrants, func(*process) bool { return true })
}

// ListLiveHandleGrants is ListHandleGrants over processes that have not ended.
// Spec 5.8, A15.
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

// HandleGrantsForProcess reads one page of the grants of all scopes, by session
// id and then scope id ascending. Spec 5.10, A15.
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

// show gives a grant its public form.
func (g *grant) show() registry.ProcessHandleGrant {
	return registry.ProcessHandleGrant{SessionID: g.Scope.SessionID, ProcessID: g.ProcessID, Descriptor: g.Descriptor}
}

// size is about how many bytes a grant takes on the wire.
func (g *grant) size() int {
	size := 64 + len(g.Scope.SessionID) + len(g.ProcessID)
	for _, text := range []*string{g.Descriptor.Kind, g.Descriptor.Label} {
		if text != nil {
			size += len(*text)
		}
	}
	return size
}

// scopeCursor is the cursor of HandleGrantsForProcess: the life of the process, and the scope
// of the last grant that was read.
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

// noteGrantChange is noteChange for a grant that has changed or is gone.
func (s *state) noteGrantChange(g *grant) {
	// A process with grants exists: remove deletes both.
	p, _ := s.processes.Get(g.ProcessID)
	s.noteChange(p, registry.ChangeGrant, 0)
}
