package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"reflect"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// row is the form of a process in a snapshot, without its events.
type row struct {
	Record registry.ProcessRecord `codec:"1"`
	// RefHash is the hash of the external ref, nil without one.
	RefHash []byte `codec:"2,omitempty"`
	// Lease is nil without a holder. Fencing is the token of the last lease.
	Lease   *lease `codec:"3,omitempty"`
	Fencing uint64 `codec:"10,omitempty"`
	// BeganMs is the lease time of the registration. OutOfTime tells that the
	// process has taken as long as it may.
	BeganMs   uint64 `codec:"4,omitempty"`
	OutOfTime bool   `codec:"9,omitempty"`
	// DueMs is the lease time before which claim-next leaves the process alone. If
	// it waits for a time on the clock, only the record has that.
	DueMs uint64 `codec:"5,omitempty"`
	// WokenBy is the process whose end has woken this one. It stays until this one parks
	// again, which may still want to read the output of the other.
	WokenBy string `codec:"11,omitempty,format=2"`
	// FirstLife is the revision of the registration, if the process went on since.
	FirstLife uint64 `codec:"12,omitempty,format=2"`
}

// process is one process with its events. A node holds millions of them, so it takes less
// memory than a row: fields that are rarely set cost a pointer, and values that many
// processes have in common are stored once. Processes are immutable and replaced whole, so
// that a frozen copy of the table stays as it was. Versions share the values behind their
// pointers, which are never changed either.
type process struct {
	id               string
	registrationHash [sha256.Size]byte
	// common is the registration without the values that nearly every process has for
	// itself: those are in the next fields. Its event types are complete.
	common *registry.ProcessRegistration
	texts  []registry.JSON // of the input
	*details
	wakeTarget *registry.SessionScope
	keys       *[]string // see limitKeys

	createdAtMs, updatedAtMs uint64
	life, revision           uint64
	externalRef              *storedRef
	firstStarted             *registry.ProcessStarted
	abandonRequest           *registry.AbandonRequest
	wait                     *registry.WaitState
	// ran is nil for the zero value. See runs and setRuns.
	ran *registry.ProcessRuns
	// past is nil unless the process went on from an earlier life.
	past *past

	// As in row.
	lease          *lease
	fencing        uint64
	beganMs, dueMs uint64
	outOfTime      bool
	wokenBy        *string // nil for none

	// events is the log. Versions share one backing array: an append writes
	// behind the end that every older version sees.
	events []*event
	// acks are the sequences whose wakes were consumed, nil without any.
	acks *btree.Set[uint32]
	// terminal is the event that ended the process, nil while it runs.
	terminal *event
	// bytes is about how much memory the process takes with its events.
	bytes int
	// index finds events, nil as long as they are few. It is shared by all versions,
	// belongs to the newest, and is rebuilt from the events on restore.
	index *eventIndex
}

// details are values of a registration that many processes lack. These share noDetails.
type details struct {
	label      *string
	labels     []registry.Label
	provenance registry.Provenance
	envRef     *string
}

var noDetails details

type storedRef struct {
	registry.ProcessExternalRef
	hash []byte
}

// newProcess makes a process out of its row, which has the declared event types
// only. It has no events, so it has not ended.
func (s *state) newProcess(r *row, share func(*registry.ProcessRegistration) *registry.ProcessRegistration) (*process, error) {
	record := &r.Record
	p := &process{
		createdAtMs: record.CreatedAtMs, updatedAtMs: record.UpdatedAtMs, life: record.Life, revision: record.Revision,
		firstStarted: record.FirstStarted, abandonRequest: record.AbandonRequest, wait: record.Wait,
		lease: r.Lease, fencing: r.Fencing, beganMs: r.BeganMs, dueMs: r.DueMs, outOfTime: r.OutOfTime,
	}
	if r.WokenBy != "" {
		p.wokenBy = new(r.WokenBy) // a copy, or the whole row would stay in memory
	}
	if len(record.PastLives) > 0 {
		p.past = &past{lives: record.PastLives, firstLife: r.FirstLife}
	}
	var text [2 * sha256.Size]byte
	copy(text[:], record.RegistrationHash)
	_, _ = hex.Decode(p.registrationHash[:], text[:]) // the way back shows each error, and capitals too
	if hex.Encode(text[:], p.registrationHash[:]); string(text[:]) != record.RegistrationHash {
		return nil, errors.New("the registration hash is none")
	}
	if r.Lease != nil && r.Lease.Owner == (registry.LeaseOwnerIdentity{}) {
		return nil, errors.New("a lease has an owner")
	}
	if record.ExternalRef != nil {
		p.externalRef = &storedRef{*record.ExternalRef, r.RefHash}
	}
	if !reflect.ValueOf(&record.Runs).Elem().IsZero() {
		p.setRuns(record.Runs)
	}
	p.common = share(s.split(p, &record.ProcessRegistration))
	return p, nil
}

// register gives a process its registration, which has the declared event types
// only.
func (s *state) register(p *process, r registry.ProcessRegistration) {
	p.common = s.share(s.split(p, &r))
}

// split gives a process its own values of a registration, and returns the rest in a buffer.
func (s *state) split(p *process, whole *registry.ProcessRegistration) *registry.ProcessRegistration {
	r := &s.scratchRegistration
	*r = *whole
	p.id, p.details, p.wakeTarget = r.ID, &noDetails, r.WakeTarget
	if r.Identity.Label != nil || r.Policy.Labels != nil || r.Provenance != (registry.Provenance{}) || r.EnvRef != nil {
		p.details = &details{r.Identity.Label, r.Policy.Labels, r.Provenance, r.EnvRef}
	}
	r.ID, r.Identity.Label, r.Policy.Labels, r.Provenance, r.EnvRef, r.WakeTarget = "", nil, nil, registry.Provenance{}, nil, nil
	if p.keys = nil; len(r.LimitKeys) > 0 {
		p.keys = new(r.LimitKeys)
	}
	p.texts, r.LimitKeys = nil, nil
	for _, text := range textsOf(&r.Input) {
		if len(*text) > 0 {
			p.texts = append(p.texts, *text)
			*text = ownText
		}
	}
	return r
}

// ownText marks, in a common registration, an input text that is stored with each process.
var ownText = registry.JSON("…")

func textsOf(in *registry.ProcessInput) [6]*registry.JSON {
	return [...]*registry.JSON{&in.Call, &in.Payload, &in.CreateRequest, &in.TurnInput, &in.OutputContract, &in.Metadata}
}

// Registration returns the registration that register was given, with complete event
// types. What it points at is shared and must not be changed.
func (p *process) Registration() (r registry.ProcessRegistration) {
	p.readRegistration(&r)
	return r
}

func (p *process) readRegistration(r *registry.ProcessRegistration) {
	*r = *p.common
	r.ID, r.Identity.Label, r.Policy.Labels, r.Provenance, r.EnvRef, r.WakeTarget = p.id, p.label, p.labels, p.provenance, p.envRef, p.wakeTarget
	r.LimitKeys = p.limitKeys()
	texts := p.texts
	for _, text := range textsOf(&r.Input) {
		if len(*text) > 0 {
			*text, texts = texts[0], texts[1:]
		}
	}
}

// Record is the record of a process. What it points at is shared and must not be
// changed.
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

// read is Record without the hash, whose text takes longer than all the rest.
func (p *process) read(r *registry.ProcessRecord) {
	p.readRegistration(&r.ProcessRegistration)
	r.CreatedAtMs, r.UpdatedAtMs, r.Life, r.Revision = p.createdAtMs, p.updatedAtMs, p.life, p.revision
	r.FirstStarted, r.AbandonRequest, r.Wait, r.Runs, r.Status = p.firstStarted, p.abandonRequest, p.wait, p.runs(), p.status()
	if r.ExternalRef = nil; p.externalRef != nil {
		r.ExternalRef = &p.externalRef.ProcessExternalRef
	}
	if r.PastLives = nil; p.past != nil {
		r.PastLives = p.past.lives
	}
	r.EndedAtMs = p.endedAtMs()
}

func (p *process) status() registry.ProcessStatus {
	if p.terminal == nil {
		return registry.ProcessStatus{State: registry.StateRunning}
	}
	end := p.terminal.Semantics.Terminal
	return registry.ProcessStatus{State: end.State, AwaitOutput: &end.AwaitOutput}
}

// row returns the row of a process, out of which newProcess makes it again.
func (p *process) row() row {
	r := row{Record: p.Record(), Lease: p.lease, Fencing: p.fencing, BeganMs: p.beganMs, DueMs: p.dueMs, OutOfTime: p.outOfTime}
	r.Record.EventTypes = rules.DeclaredEventTypes(r.Record.EventTypes)
	if p.externalRef != nil {
		r.RefHash = p.externalRef.hash
	}
	if p.past != nil {
		r.FirstLife = p.past.firstLife
	}
	if p.wokenBy != nil {
		r.WokenBy = *p.wokenBy
	}
	return r
}

// limitKeys returns the keys that the process names, without the key of its kind.
func (p *process) limitKeys() []string {
	if p.keys == nil {
		return nil
	}
	return *p.keys
}

// runs returns the attempts, failures and waits of the process.
func (p *process) runs() registry.ProcessRuns {
	if p.ran == nil {
		return registry.ProcessRuns{}
	}
	return *p.ran
}

// setRuns sets them for this version of the process only.
func (p *process) setRuns(runs registry.ProcessRuns) { p.ran = &runs }

// maxShared bounds state.shared.
const maxShared = 1024

// share returns one value for all equal registrations, with complete event types. So it is
// in memory once, unless there are more than maxShared different ones.
func (s *state) share(r *registry.ProcessRegistration) *registry.ProcessRegistration {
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
