package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"reflect"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// row is the snapshot representation of a process, without its events.
type row struct {
	Record registry.ProcessRecord `codec:"1"`
	// RefHash is the hash of the external reference, or nil if there is none.
	RefHash []byte `codec:"2,omitempty"`
	// Lease is nil if there is no holder. Fencing is the token of the latest lease.
	Lease   *lease `codec:"3,omitempty"`
	Fencing uint64 `codec:"10,omitempty"`
	// BeganMs is the lease time of the registration. OutOfTime is true once the overall timeout has
	// elapsed.
	BeganMs   uint64 `codec:"4,omitempty"`
	OutOfTime bool   `codec:"9,omitempty"`
	// DueMs is the lease time until which dispatch is delayed. A delay until a time on the cluster
	// clock is stored only in the record.
	DueMs uint64 `codec:"5,omitempty"`
	// WokenBy is the process that resumed this one by finishing. It is retained until this one is
	// suspended again, because it may still need to read the other's output.
	WokenBy string `codec:"11,omitempty,format=2"`
	// FirstLife is the revision of the first registration, if there has been a later generation.
	FirstLife uint64 `codec:"12,omitempty,format=2"`
	// Stop is nil unless the process has been given time to clean up, is provisionally suspended, or is a
	// finished parent.
	Stop *stopping `codec:"13,omitempty,format=3"`
	// QueuedBehind means that an earlier process still has its serial key.
	QueuedBehind bool `codec:"14,omitempty,format=3"`
	// AncestorKey is set for an attached child with a serial key. It is the serial key of the nearest
	// ancestor that has one.
	AncestorKey string `codec:"15,omitempty,format=3"`
	// InheritsVersion is set if a continue has fixed the handler version, which may be 0.
	InheritsVersion bool `codec:"16,omitempty,format=4"`
	// LostLeases is how many leases in a row have been lost, up to suspectAfter. A dispatch moves it
	// into the lease.
	LostLeases uint8 `codec:"17,omitempty,format=4"`
	// RequiresHints is set once a step has had [StepEffect.RequiresHints], or has asked for a permit.
	RequiresHints bool `codec:"18,omitempty,format=4"`
	// RootLife is set for an attached child. It is the generation of the root that began its tree.
	RootLife uint64 `codec:"19,omitempty,format=4"`
	// Unstarted means that its first start is only that of a claim whose holder did nothing with it.
	Unstarted bool `codec:"20,omitempty,format=4"`
	// Budgets are those that it shares, nearest first.
	Budgets []uint64 `codec:"21,omitempty,format=4"`
	// RanOnce means that an at-most-once step of the process or of a descendant has started.
	RanOnce bool `codec:"22,omitempty,format=4"`
	// Origin is set if the generation began by continuing as new. See [process.origin].
	Origin  uint64   `codec:"23,omitempty,format=4"`
	Inbox   *inbox   `codec:"24,omitempty,format=4"`
	Lineage *lineage `codec:"25,omitempty,format=4"`
	// AwaitsFailureJob means that the job which handles its failure is unfinished.
	AwaitsFailureJob bool `codec:"26,omitempty,format=5"`
	// KeptUntilMs is set for a temporary lock: the lease time until which it stays if it has no lease.
	KeptUntilMs uint64 `codec:"27,omitempty,format=7"`
}

// process is the in-memory representation of a process and its events. A node holds millions, so it
// is more compact than a row: rarely set fields cost one pointer, and values common to many
// processes are interned. A process is immutable and replaced whole, so that a frozen copy of the
// table is unaffected. Versions share the values behind their pointers, which are immutable too.
type process struct {
	id               string
	registrationHash [sha256.Size]byte
	// common is the interned part of the registration, with complete event types. The values that
	// differ for nearly every process are in the following fields.
	common *registry.ProcessRegistration
	texts  []registry.JSON // of the input
	*details
	keys *[]string // see limitKeys

	createdAtMs, updatedAtMs uint64
	life, revision           uint64
	externalRef              *storedRef
	firstStarted             *registry.ProcessStarted
	abandonRequest           *registry.AbandonRequest
	wait                     *registry.WaitState
	// ran is nil in place of the zero value. See runs and setRuns.
	ran *registry.ProcessRuns
	// past is nil unless the process has an earlier generation.
	past *past

	// The following fields are as in row.
	lease          *lease
	fencing        uint64
	beganMs, dueMs uint64
	outOfTime      bool
	queuedBehind   bool
	lostLeases     uint8
	requiresHints  bool
	unstarted      bool
	ranOnce        bool
	largeEvents    bool    // not in row: it follows from the events
	asked          bool    // the same, for a question
	wokenBy        *string // nil for none
	stop           *stopping

	// events is the event log. Versions share one backing array, which is safe because an append
	// writes past the end of every older version's slice.
	events []*event
	// acks holds the sequence numbers of acknowledged wakes, or is nil if there are none.
	acks *btree.Set[uint32]
	// terminal is the terminal event, or nil while the process is running.
	terminal *event
	// bytes estimates the memory used by the process and its events.
	bytes int
	// index speeds up event lookups, and is nil while there are few events. All versions share it,
	// but it describes the newest. A restore rebuilds it from the events.
	index *eventIndex
}

// details holds registration values that many processes lack. Those processes share noDetails, and
// the versions of a process share theirs, so a change needs a copy.
type details struct {
	label      *string
	labels     []registry.Label
	provenance registry.Provenance
	envRef     *string
	parent     *registry.ParentLink
	wakeTarget *registry.SessionScope
	// keyed is nil unless the process has a unique, debounce or serial key.
	keyed      *processKeys
	largeInput *registry.LargeValue
	// These are as in row.
	rootLife uint64
	budgets  []uint64
	inbox    *inbox
	lineage  *lineage

	keptUntilMs      uint64
	awaitsFailureJob bool
	lock             bool
}

var noDetails details

type storedRef struct {
	registry.ProcessExternalRef
	hash []byte
}

// newProcess builds a process from its row, which has only the declared event types. The result has
// no events yet, so it is not finished.
func (s *state) newProcess(r *row, share func(*registry.ProcessRegistration) *registry.ProcessRegistration) (*process, error) {
	record := &r.Record
	p := &process{
		createdAtMs: record.CreatedAtMs, updatedAtMs: record.UpdatedAtMs, life: record.Life, revision: record.Revision,
		firstStarted: record.FirstStarted, abandonRequest: record.AbandonRequest, wait: record.Wait,
		lease: r.Lease, fencing: r.Fencing, beganMs: r.BeganMs, dueMs: r.DueMs, outOfTime: r.OutOfTime, stop: r.Stop, queuedBehind: r.QueuedBehind,
		lostLeases: r.LostLeases, requiresHints: r.RequiresHints, unstarted: r.Unstarted, ranOnce: r.RanOnce,
	}
	if r.WokenBy != "" {
		p.wokenBy = new(r.WokenBy) // a copy, or the whole row would stay in memory
	}
	if len(record.PastLives) > 0 {
		p.past = &past{lives: record.PastLives, firstLife: r.FirstLife, inheritsVersion: r.InheritsVersion, origin: r.Origin}
	}
	var text [2 * sha256.Size]byte
	copy(text[:], record.RegistrationHash)
	_, _ = hex.Decode(p.registrationHash[:], text[:]) // re-encoding detects errors and upper case
	hex.Encode(text[:], p.registrationHash[:])
	if string(text[:]) != record.RegistrationHash {
		return nil, errors.New("invalid registration hash")
	}
	if r.Lease != nil && r.Lease.Owner == (registry.LeaseOwnerIdentity{}) {
		return nil, errors.New("a lease has no owner")
	}
	if record.ExternalRef != nil {
		p.externalRef = &storedRef{*record.ExternalRef, r.RefHash}
	}
	if !reflect.ValueOf(&record.Runs).Elem().IsZero() {
		p.setRuns(record.Runs)
	}
	p.common = share(s.split(p, &record.ProcessRegistration, r.AncestorKey))
	p.setRootLife(r.RootLife)
	p.setBudgets(r.Budgets)
	p.setInbox(r.Inbox)
	p.setAwaitsFailureJob(r.AwaitsFailureJob)
	p.setKeptUntil(r.KeptUntilMs)
	s.markLock(p, record.Lock)
	p.setLineage(r.Lineage.value())
	if p.serialKey() == "" && (r.QueuedBehind || r.AncestorKey != "") {
		return nil, errors.New("a process without a serial key is in a serial queue")
	}
	return p, nil
}

// register sets the registration of a process. r has only the declared event types.
func (s *state) register(p *process, r registry.ProcessRegistration, ancestorKey string) {
	p.common = s.share(s.split(p, &r, ancestorKey))
}

// amend changes the registration of an existing process. change sees only the declared event types.
func (s *state) amend(p *process, change func(*registry.ProcessRegistration)) {
	r := p.Registration()
	r.EventTypes = rules.DeclaredEventTypes(r.EventTypes)
	change(&r)
	p.bytes -= p.memory()
	rootLife, budgets, inbox, lineage := p.rootLife, p.budgets, p.inbox, p.lineage.value()
	awaits, keptUntilMs, lock := p.awaitsFailureJob, p.keptUntilMs, p.lock
	s.register(p, r, p.ancestorKey())
	p.setRootLife(rootLife)
	p.setBudgets(budgets)
	p.setInbox(inbox)
	p.setLineage(lineage)
	p.setAwaitsFailureJob(awaits)
	p.setKeptUntil(keptUntilMs)
	s.markLock(p, lock)
	p.bytes += p.memory()
}

// split moves the per-process values of a registration into p, and returns the rest in a scratch
// buffer.
func (s *state) split(p *process, whole *registry.ProcessRegistration, ancestorKey string) *registry.ProcessRegistration {
	r := &s.scratchRegistration
	*r = *whole
	p.id, p.details = r.ID, &noDetails
	var keyed *processKeys
	if rules.Merges(r) || r.Serial != nil {
		keyed = &processKeys{r.Unique, r.Debounce, r.Serial, ancestorKey}
		r.Unique, r.Debounce, r.Serial = nil, nil, nil
	}
	if r.Identity.Label != nil || r.Policy.Labels != nil || r.Provenance != (registry.Provenance{}) || r.EnvRef != nil || r.Parent != nil || r.WakeTarget != nil || keyed != nil || r.LargeInput != nil {
		p.details = &details{
			label: r.Identity.Label, labels: r.Policy.Labels, provenance: r.Provenance, envRef: r.EnvRef,
			parent: r.Parent, wakeTarget: r.WakeTarget, keyed: keyed, largeInput: r.LargeInput,
		}
	}
	r.ID, r.Identity.Label, r.Policy.Labels, r.Provenance, r.EnvRef, r.WakeTarget = "", nil, nil, registry.Provenance{}, nil, nil
	p.keys = nil
	if len(r.LimitKeys) > 0 {
		p.keys = new(r.LimitKeys)
	}
	p.texts, r.LimitKeys, r.Parent, r.LargeInput = nil, nil, nil, nil
	for _, text := range textsOf(&r.Input) {
		if len(*text) > 0 {
			p.texts = append(p.texts, *text)
			*text = ownText
		}
	}
	return r
}

// ownText is the placeholder, in an interned registration, for an input text stored per process.
var ownText = registry.JSON("…")

func textsOf(in *registry.ProcessInput) [6]*registry.JSON {
	return [...]*registry.JSON{&in.Call, &in.Payload, &in.CreateRequest, &in.TurnInput, &in.OutputContract, &in.Metadata}
}

// Registration returns the registration passed to register, with complete event types. The values
// that it points to are shared and must not be modified.
func (p *process) Registration() (r registry.ProcessRegistration) {
	p.readRegistration(&r)
	return r
}

func (p *process) readRegistration(r *registry.ProcessRegistration) {
	*r = *p.common
	r.ID, r.Identity.Label, r.Policy.Labels, r.Provenance, r.EnvRef, r.WakeTarget = p.id, p.label, p.labels, p.provenance, p.envRef, p.wakeTarget
	r.LimitKeys, r.Parent, r.LargeInput = p.limitKeys(), p.parent, p.largeInput
	if k := p.keyed; k != nil {
		r.Unique, r.Debounce, r.Serial = k.unique, k.debounce, k.serial
	}
	texts := p.texts
	for _, text := range textsOf(&r.Input) {
		if len(*text) > 0 {
			*text, texts = texts[0], texts[1:]
		}
	}
}

// Record returns the public record. The values that it points to are shared and must not be
// modified.
func (p *process) Record() (r registry.ProcessRecord) {
	p.read(&r)
	r.RegistrationHash = hexOf(p.registrationHash)
	return r
}

func hexOf(hash [sha256.Size]byte) string {
	var text [2 * sha256.Size]byte
	hex.Encode(text[:], hash[:])
	return string(text[:])
}

// read is like Record but omits the hash, whose hex encoding costs more than everything else.
func (p *process) read(r *registry.ProcessRecord) {
	p.readRegistration(&r.ProcessRegistration)
	r.CreatedAtMs, r.UpdatedAtMs, r.Life, r.Revision = p.createdAtMs, p.updatedAtMs, p.life, p.revision
	r.FirstStarted, r.AbandonRequest, r.Wait, r.Runs, r.Status = p.firstStarted, p.abandonRequest, p.wait, p.runs(), p.status()
	r.Lock, r.ExternalRef = p.lock, nil
	if p.externalRef != nil {
		r.ExternalRef = &p.externalRef.ProcessExternalRef
	}
	r.PastLives = nil
	if p.past != nil {
		r.PastLives = p.past.lives
	}
	r.EndedAtMs, r.LargeResult = p.endedAtMs(), nil
	if p.ended() {
		r.LargeResult = p.terminal.Large
	}
}

func (p *process) status() registry.ProcessStatus {
	if p.terminal == nil {
		return registry.ProcessStatus{State: registry.StateRunning}
	}
	end := p.terminal.Semantics.Terminal
	return registry.ProcessStatus{State: end.State, AwaitOutput: &end.AwaitOutput}
}

// row returns the snapshot representation of a process. It is the inverse of newProcess.
func (p *process) row() row {
	r := row{Record: p.Record(), Lease: p.lease, Fencing: p.fencing, BeganMs: p.beganMs, DueMs: p.dueMs, OutOfTime: p.outOfTime, Stop: p.stop}
	r.QueuedBehind, r.AncestorKey = p.queuedBehind, p.ancestorKey()
	r.LostLeases, r.RequiresHints = p.lostLeases, p.requiresHints
	r.RootLife, r.Unstarted = p.rootLife, p.unstarted
	r.Budgets, r.RanOnce = p.budgets, p.ranOnce
	r.Inbox, r.Lineage = p.inbox, p.lineage
	r.AwaitsFailureJob, r.KeptUntilMs = p.awaitsFailureJob, p.keptUntilMs
	r.Record.EventTypes = rules.DeclaredEventTypes(r.Record.EventTypes)
	if p.externalRef != nil {
		r.RefHash = p.externalRef.hash
	}
	if p.past != nil {
		r.FirstLife, r.InheritsVersion = p.past.firstLife, p.past.inheritsVersion
		r.Origin = p.past.origin
	}
	if p.wokenBy != nil {
		r.WokenBy = *p.wokenBy
	}
	return r
}

// limitKeys returns the process's explicit limit keys, without the key of its kind.
func (p *process) limitKeys() []string {
	if p.keys == nil {
		return nil
	}
	return *p.keys
}

// runs returns the attempt history and scheduling state of the process.
func (p *process) runs() registry.ProcessRuns {
	if p.ran == nil {
		return registry.ProcessRuns{}
	}
	return *p.ran
}

// setRuns replaces them for this version of the process only.
func (p *process) setRuns(runs registry.ProcessRuns) { p.ran = &runs }

// maxShared limits the size of state.shared.
const maxShared = 1024

// share interns a registration and completes its event types. Equal registrations are stored once,
// unless there are more than maxShared distinct ones.
func (s *state) share(r *registry.ProcessRegistration) *registry.ProcessRegistration {
	// Jobs tend to arrive in runs, and a comparison is much cheaper than a key.
	last := &s.lastShared
	if last.interned == nil || !rules.Similar(&last.declared, r) || !bytes.Equal(last.declared.Input.Metadata, r.Input.Metadata) {
		last.declared, last.interned = *r, s.intern(r)
	}
	return last.interned
}

// sharedRegistration is an argument of share, and its result.
type sharedRegistration struct {
	declared registry.ProcessRegistration
	interned *registry.ProcessRegistration
}

func (s *state) intern(r *registry.ProcessRegistration) *registry.ProcessRegistration {
	s.scratch = appendMsgpack(s.scratch[:0], r)
	key := sha256.Sum256(s.scratch)
	if same := s.shared[key]; same != nil {
		return same
	}
	r = new(*r)
	r.EventTypes = rules.CompleteEventTypes(r.EventTypes)
	if len(s.shared) >= maxShared {
		clear(s.shared)
	}
	s.shared[key] = r
	return r
}
