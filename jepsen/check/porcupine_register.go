package check

import (
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// register models a process that is only registered, started and completed, as three write-once
// registers. An empty string means not yet written.
type register struct{ hash, started, status string }

var running = jsonText(registry.ProcessStatus{State: registry.StateRunning})

// checkRegisters checks the linearizability of processes that are never leased.
func checkRegisters(v *view) ([]Violation, string, string) {
	texts := make(registers)
	return search(v, searched[register]{name: "register", step: texts.step, fits: func(ops []*history.Op) bool {
		for _, o := range ops {
			switch o.Call.(type) {
			case model.RegisterProcess, model.GetProcess, model.RecordFirstStarted, model.CompleteProcess,
				model.EventsAfter, model.GetProcessLease, model.HandleGrantsForProcess:
			default:
				return false
			}
		}
		return true
	}})
}

// registers caches the encoded values of operations, which a search needs many times. The key is
// the operation's index. Only the claims of one ClaimNext share an index, and checkRegisters skips
// processes that have claims.
type registers map[int]*registerTexts

// registerTexts has the value that an operation writes, and the register in its response, if any.
type registerTexts struct {
	writes string
	shows  *register
}

func (texts registers) of(o *history.Op) *registerTexts {
	t := texts[o.Index]
	if t != nil {
		return t
	}
	t = new(registerTexts)
	switch call := o.Call.(type) {
	case model.RegisterProcess:
		t.writes = hashOf(call.Registration)
	case model.RecordFirstStarted:
		t.writes = jsonText(call.Started)
	case model.CompleteProcess:
		t.writes = jsonText(registry.ProcessStatus{State: call.Output.Kind.State(), AwaitOutput: &call.Output})
	}
	if record := o.Answer.Record; o.Outcome == history.OK && record != nil {
		t.shows = &register{hash: record.RegistrationHash, status: jsonText(record.Status)}
		if record.FirstStarted != nil {
			t.shows.started = jsonText(*record.FirstStarted)
		}
	}
	texts[o.Index] = t
	return t
}

// step is a stepper.
func (texts registers) step(r register, o *history.Op) []register {
	a, t := o.Answer, texts.of(o)
	if r.hash == "" && o.Outcome != history.Unknown {
		switch o.Call.(type) {
		case model.RegisterProcess, model.GetProcessLease:
		default:
			return r.only(a.Code == registry.CodeNotFound)
		}
	}
	switch o.Call.(type) {
	case model.RegisterProcess:
		if a.Code == registry.CodeAlreadyExists {
			return r.only(r.hash != "" && r.hash != t.writes && a.Fields.ExistingHash == r.hash)
		}
		if r.hash == "" {
			r = register{hash: t.writes, status: running}
		}
	case model.RecordFirstStarted:
		if r.hash != "" && r.started == "" {
			r.started = t.writes
		}
	case model.CompleteProcess:
		if a.Code == registry.CodeTerminal || a.Code == registry.CodeReplayConflict {
			return r.only(r.status != running && r.status != t.writes)
		}
		if r.status == running {
			r.status = t.writes
		}
	case model.GetProcess:
	default:
		return []register{r}
	}
	return r.only(o.Outcome == history.Unknown || readAgain(o) || t.shows != nil && *t.shows == r)
}

func (r register) only(possible bool) []register {
	if possible {
		return []register{r}
	}
	return nil
}

// hashOf returns the hash of a registration as it is stored, including the core event types.
func hashOf(r registry.ProcessRegistration) string {
	s := model.New()
	return s.Do(model.RegisterProcess{Registration: r}).Record.RegistrationHash
}
