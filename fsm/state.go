package fsm

import (
	"crypto/sha256"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// Position holds the scalar values of the state: log position, revision, clocks and counters.
type Position struct {
	// Index and Term identify the last log entry seen, including rejected and configuration
	// entries.
	Index uint64 `codec:"1,omitempty"`
	Term  uint64 `codec:"2,omitempty"`
	// Revision grows by one with every command that changed a row.
	Revision uint64 `codec:"3,omitempty"`
	// ClockMs is the cluster clock: the highest entry timestamp so far.
	ClockMs uint64 `codec:"4,omitempty"`
	// LeaseTimeMs is the clock by which leases expire.
	LeaseTimeMs uint64 `codec:"5,omitempty"`
	// Fencing is the last fencing token that was granted.
	Fencing uint64 `codec:"6,omitempty"`
	// TakeoverTerm is the term of the last takeover, Proposer its node.
	TakeoverTerm uint64 `codec:"7,omitempty"`
	Proposer     string `codec:"8,omitempty"`
	// ClusterID is minted by the first takeover.
	ClusterID string `codec:"9,omitempty"`
	// Format is the storage format in use, and FormatVersion the Holdfast version that raised it.
	Format        uint32 `codec:"11,omitempty"`
	FormatVersion string `codec:"12,omitempty"`
	// GivenUp is the revision up to which lost writes have been accepted; see [AcceptLoss].
	GivenUp uint64 `codec:"13,omitempty,format=2"`
	// LastBulk is the ID of the last bulk operation that was started.
	LastBulk uint64 `codec:"14,omitempty,format=2"`
	// LastTicket is the last ticket that a step was given.
	LastTicket uint64 `codec:"15,omitempty,format=4"`
	// LocksFromMs is the lease time before which a recovered cluster grants no lock.
	LocksFromMs uint64 `codec:"16,omitempty,format=8"`
	// Word is the history ID of the last takeover. It is stored in [History].
	Word uint64 `codec:"-"`
}

// state is the whole state. Its tables can be copied in constant time.
type state struct {
	Position
	processes orderedMap[string, *process]
	members   orderedMap[string, member]
	takeovers []TakeoverRow
	grants    grantTable
	sessions  sessions
	tokens    tokens
	// revocations has a row for each person whose ID tokens are rejected.
	revocations orderedMap[string, registry.Revocation]
	// retention has the rules by kind. The list is replaced, and never changed.
	retention []registry.RetentionRule
	schedules schedules
	bulks     bulks
	merges    merges
	// signalIDs has the replay keys of the signals that jobs have read before they continued as new.
	signalIDs merges
	reliances reliances
	streams   streams
	values    values
	archive   archive
	budgets   budgets
	outboxes  outboxes
	// lines has the tables of limits, with the index of the processes that are due.
	lines *lines

	// bytes is about how much memory the processes take.
	bytes int
	// The indexes are derived from the tables and never part of a snapshot.
	running stringSet
	// ended has the finished processes by the time of their last update, except attached children,
	// which are deleted with their root.
	ended tree[moment]
	// wakeTargets holds, by session id, the processes whose wakes go there.
	wakeTargets map[string]stringSet
	queue       queue
	trees       trees
	keyed       keyIndex
	questions   questions
	handlers    handlerIndex
	locks       lockIndex

	// lastShared caches the latest call of share.
	lastShared sharedRegistration
	// scratch is a buffer for encoding.
	scratch []byte
	// scratchRegistration is a buffer for split.
	scratchRegistration registry.ProcessRegistration
	// freezes counts the frozen copies.
	freezes uint64
	// shared has the common parts of registrations by their hash, see share. It saves memory,
	// and is no part of the state.
	shared map[[sha256.Size]byte]*registry.ProcessRegistration
	// undo takes back the batch that is being applied.
	undo *undoLog
	// changes has the changes that the entry being applied has made so far. They are
	// returned with its result, and are no part of the state.
	changes []registry.ProcessChange
	// milestones are the versions of processes that these changes have registered or ended.
	milestones []*process
	// holderChanges is like changes, for [EntryResult.Holders].
	holderChanges []HolderChange
	// permitEvents has what the current command means for permits, and charges what the entry has charged.
	permitEvents []permitEvent
	charges      []Charge
}

func newState() *state {
	undo := new(undoLog)
	return &state{
		Position:    Position{Format: firstFormat},
		processes:   newOrderedMap[string, *process](),
		members:     newOrderedMap[string, member](),
		grants:      newGrantTable(undo),
		undo:        undo,
		shared:      make(map[[sha256.Size]byte]*registry.ProcessRegistration),
		sessions:    newSessions(),
		tokens:      newTokens(),
		revocations: newOrderedMap[string, registry.Revocation](),
		schedules:   newSchedules(),
		lines:       newLines(undo),
		running:     newStringSet(),
		ended:       newTimeline(),
		queue:       newQueue(),
		trees:       newTrees(),
		keyed:       newKeyIndex(),
		questions:   newQuestions(),
		handlers:    handlerIndex{due: newTree(dueHandler.before)},
		locks:       newLockIndex(),
		merges:      newMerges(undo),
		signalIDs:   newMerges(undo),
		reliances:   newReliances(undo),
		streams:     newStreams(undo),
		values:      newValues(undo),
		archive:     newArchive(0),
		budgets:     newBudgets(),
		outboxes:    newOutboxes(),
		wakeTargets: make(map[string]stringSet),
	}
}

// moment is a process and a time that matters for it.
type moment struct {
	ms uint64
	id string
}

func (m moment) before(other moment) bool {
	if m.ms != other.ms {
		return m.ms < other.ms
	}
	return strings.Compare(m.id, other.id) < 0
}

// never is later than all times.
const never = ^uint64(0)

func newTimeline() tree[moment] { return newTree(moment.before) }

// frozen is a copy of the tables that later changes do not reach.
type frozen struct {
	Position
	processes orderedMap[string, *process]
	members   orderedMap[string, member]
	takeovers []TakeoverRow
	grants    tree[*grant]
	sessions  orderedMap[string, *session]
	tokens    orderedMap[string, *token]
	retention []registry.RetentionRule
	schedules orderedMap[string, *Schedule]
	bulks     []*bulk
	merges    tree[*mergeRow]
	signalIDs tree[*mergeRow]
	reliances tree[reliance]
	streams   tree[*stream]
	values    orderedMap[string, *Value]
	archive   archiveRow
	backlog   orderedMap[uint64, *finish]
	budgets   orderedMap[uint64, *budget]
	permits   tree[*permit]
	opened    tree[opening]
	outboxes  orderedMap[string, *outbox]
	limitTables
	revocations orderedMap[string, registry.Revocation]
}

func (s *state) freeze() *frozen {
	s.freezes++
	return &frozen{
		Position: s.Position, processes: copyMap(s.processes), members: copyMap(s.members),
		takeovers: s.takeovers, grants: copyTree(s.grants.byScope), sessions: copyMap(s.sessions.rows), tokens: copyMap(s.tokens.rows), retention: s.retention, schedules: copyMap(s.schedules.rows),
		limitTables: s.lines.freeze(), bulks: s.bulks.freeze(), merges: copyTree(s.merges.rows), reliances: copyTree(s.reliances.byHolder),
		streams: copyTree(s.streams.rows), values: copyMap(s.values.rows), archive: s.archive.archiveRow, backlog: copyMap(s.archive.backlog),
		budgets: copyMap(s.budgets.rows), permits: copyTree(s.lines.permits.rows), opened: copyTree(s.lines.permits.opened),
		outboxes: copyMap(s.outboxes.rows), signalIDs: copyTree(s.signalIDs.rows), revocations: copyMap(s.revocations),
	}
}

// put stores a new version of a process. old is the version it replaces, nil for
// a new one.
func (s *state) put(old, p *process) {
	if old == nil {
		p.bytes += p.memory()
		s.processes.Load(p.id, p) // Set, but without a search for the greatest id, as in a restore
	} else {
		s.processes.Set(p.id, p)
		s.noteLeaseChange(old, p)
		s.noteHolderChange(old, p)
	}
	s.reindex(old, p)
	if s.undo.active {
		s.undo.note(func() { s.takeBack(old, p) })
	}
	if old != nil && !old.ended() && p.ended() {
		if s.archive.ID != "" {
			s.appendFinish(newFinish(p))
		}
		if p.succeeded() {
			s.reliances.forgetCause(p.id)
		}
		s.wakeAwaiting(p.id)
		s.wakeParent(p)
	}
	if old.failureOf() != nil && old.ended() != p.ended() {
		s.trackFailureJob(p)
	}
	if old != nil && p.keyed != nil && old.inSerialQueue() && !p.inSerialQueue() {
		s.passOn(p.serialKey())
	}
}

// remove removes a process with its events and streams. It returns how many grants, merged IDs,
// reliances, permits and large values it had, which go too.
func (s *state) remove(p *process) (rows int) {
	stepSlots, rows := s.dropPermits(p.id)
	if rows > 0 {
		p, _ = s.processes.Get(p.id) // with their charges
	}
	s.processes.Delete(p.id)
	s.reindex(p, nil)
	s.archive.retain(p.earlier())
	s.archive.retain(p)
	if s.Format >= 2 && p.leased() {
		s.keepLease(p.prunedLease(stepSlots))
	}
	if p.keyed != nil {
		rows += s.merges.forget(p.firstLife(), never)
		rows += s.reliances.forgetHolder(p.id)
	}
	if p.past != nil {
		rows += s.signalIDs.forget(p.firstLife(), never)
	}
	rows += s.reliances.forgetCause(p.id)
	s.streams.remove(p.id)
	rows += s.values.releaseAll(p.id, s.ClockMs)
	revoked := s.grants.process(p.id, s.grants.byProcess.Len())
	for _, g := range revoked {
		s.grants.remove(g)
	}
	return rows + len(revoked)
}

// indexed has the keys of a process in the indexes. A zero key stands for an index without
// the process.
type indexed struct {
	running string
	ended   moment
	// target is the id of the session that gets its wakes.
	target string
}

func (p *process) indexed() (x indexed) {
	if p == nil {
		return x
	}
	id := p.id
	if !p.ended() {
		x.running = id
	} else if !p.attached() {
		x.ended = moment{p.updatedAtMs, id}
	}
	if p.wakeTarget != nil {
		x.target = p.wakeTarget.SessionID
	}
	return x
}

// reindex brings the indexes from one version of a process to another; nil is
// none. It is the only place where processes move in them, and are counted.
func (s *state) reindex(old, p *process) {
	if old != nil {
		s.bytes -= old.bytes
	}
	if p != nil {
		s.bytes += p.bytes
	}
	before, after := old.indexed(), p.indexed()
	if before.running != after.running {
		if before.running != "" {
			s.running.Delete(before.running)
		} else {
			s.running.Load(after.running)
		}
	}
	move(s.ended, before.ended, after.ended)
	if before.target != after.target {
		moveInSets(s.wakeTargets, before.target, after.target, either(old, p).id)
	}
	s.queue.move(old, p)
	s.moveInLimits(old, p)
	s.moveInTrees(old, p)
	s.keyed.move(old, p)
	s.streams.move(old, p)
	s.budgets.move(old, p)
	s.questions.move(old, p)
	s.handlers.move(old, p)
	s.locks.move(old, p)
}

// either returns the first version that is not nil.
func either(old, p *process) *process {
	if old != nil {
		return old
	}
	return p
}

// move replaces one entry of an index with another. The zero value stands for no entry.
func move[T comparable](index tree[T], before, after T) {
	var none T
	if before == after {
		return
	}
	if before != none {
		index.Delete(before)
	}
	if after != none {
		index.Set(after)
	}
}

// moveInSets moves an id from one set to another; "" is none.
func moveInSets(sets map[string]stringSet, before, after, id string) {
	if before != "" {
		set := sets[before]
		set.Delete(id)
		if set.Len() == 0 {
			delete(sets, before)
		}
	}
	if after != "" {
		set := sets[after]
		if set == nil {
			set = newStringSet()
			sets[after] = set
		}
		set.Insert(id)
	}
}

// changed makes a revision for the change of one process, and returns it. sequence names
// the event which the change is about, 0 is none. A command that changes several
// processes makes one revision itself, and calls noteChange for each of them.
func (s *state) changed(p *process, kind registry.ChangeKind, sequence uint64) uint64 {
	s.Revision++
	s.noteChange(p, kind, sequence)
	return s.Revision
}

// noteChange adds a change of a process, by the current revision, to the changes of the entry.
func (s *state) noteChange(p *process, kind registry.ChangeKind, sequence uint64) {
	s.changes = append(s.changes, registry.ProcessChange{
		Revision: s.Revision, ProcessID: p.id, Life: p.life, Kind: kind, Sequence: sequence,
	})
	if !p.lock && (kind == registry.ChangeRegistered || kind == registry.ChangeEnded) {
		s.milestones = append(s.milestones, p)
	}
}
