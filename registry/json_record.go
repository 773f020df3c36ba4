package registry

// The forms of spec 3.13 to 3.16 and 3.21: a process record and the facts on it.

func (r ProcessRecord) encode(e *encoder) {
	e.open('{')
	e.str("id", r.ID)
	e.str("registration_hash", r.RegistrationHash)
	r.ProcessRegistration.members(e)
	r.members(e)
	e.close('}')
}

func readProcessRecord(in source) (ProcessRecord, error) {
	o := readObject(in)
	id, registration, hash, r := o.str("id"), readProcessRegistrationMembers(o), o.str("registration_hash"), readProcessRecordMembers(o)
	r.ProcessRegistration, r.ID, r.RegistrationHash = registration, id, hash
	return r, o.done()
}

// defaultProcessStatus is that of a record without one.
var defaultProcessStatus = ProcessStatus{State: StateRunning}

func (s ProcessStatus) encode(e *encoder) {
	e.open('{')
	e.word("state", s.State)
	switch {
	case !s.State.Known():
		e.fail("unknown process state %q", s.State)
	case s.State.Terminal() && s.AwaitOutput == nil:
		e.fail("status.await_output is missing")
	case s.State.Terminal():
		e.object("await_output", *s.AwaitOutput)
	}
	e.close('}')
}

func readProcessStatus(in source) (ProcessStatus, error) {
	o := readObject(in)
	s := ProcessStatus{State: required(o, "state", readWord[ProcessState])}
	if o.err == nil && s.State.Terminal() {
		s.AwaitOutput = new(required(o, "await_output", readProcessAwaitOutput))
	}
	return s, o.done()
}

func (p ProcessAwaitOutput) encode(e *encoder) {
	e.open('{')
	e.word("type", p.Kind)
	switch p.Kind {
	case OutputSuccess:
		e.free("value", p.Value)
	case OutputFailure:
		e.word("class", p.Class)
		e.str("code", p.Code)
		e.str("message", p.Message)
		e.optFree("raw", p.Raw)
	case OutputCancelled:
		e.str("message", p.Message)
		e.optFree("raw", p.Raw)
	case OutputAbandoned:
		if p.Evidence == nil {
			e.fail("evidence is missing")
			break
		}
		e.object("evidence", *p.Evidence)
	default:
		e.fail("unknown output kind %q", p.Kind)
	}
	e.optFree("control", p.Control)
	e.close('}')
}

func readProcessAwaitOutput(in source) (ProcessAwaitOutput, error) {
	o := readObject(in)
	p := ProcessAwaitOutput{Kind: required(o, "type", readWord[OutputKind])}
	switch p.Kind {
	case OutputSuccess:
		p.Value = o.free("value")
	case OutputFailure:
		p.Class = required(o, "class", readWord[FailureClass])
		p.Code = o.str("code")
		p.Message = o.str("message")
		p.Raw = o.optFree("raw")
	case OutputCancelled:
		p.Message = o.str("message")
		p.Raw = o.optFree("raw")
	case OutputAbandoned:
		p.Evidence = new(required(o, "evidence", readAbandonEvidence))
	}
	p.Control = optionalOr(o, "control", nil, readControl)
	return p, o.done()
}

func (w WaitState) encode(e *encoder) {
	if w.Kind != WaitSignal {
		e.fail("unknown wait kind %q", w.Kind)
	}
	e.open('{')
	e.openObject("kind")
	e.word("kind", w.Kind)
	e.str("name", w.Name)
	e.str("event_type", w.EventType)
	e.str("key", w.Key)
	e.u64("ordinal", w.Ordinal)
	e.close('}')
	e.u64("since_ms", w.SinceMs)
	e.close('}')
}

func readWaitState(in source) (WaitState, error) {
	o := readObject(in)
	w := required(o, "kind", readWaitKind)
	w.SinceMs = o.u64("since_ms")
	return w, o.done()
}

func readWaitKind(in source) (WaitState, error) {
	o := readObject(in)
	return WaitState{
		Kind:      required(o, "kind", readWord[WaitKind]),
		Name:      o.str("name"),
		EventType: o.str("event_type"),
		Key:       o.str("key"),
		Ordinal:   o.u64("ordinal"),
	}, o.done()
}

func (l PastLease) encode(e *encoder) {
	e.open('{')
	e.str("owner_id", l.OwnerID)
	e.u64("fencing_token", l.FencingToken)
	e.u64("claimed_at_ms", l.ClaimedAtMs)
	e.u64("ended_at_ms", l.EndedAtMs)
	if l.Code != "" {
		e.str("code", l.Code)
		e.str("message", l.Message)
	}
	e.close('}')
}

func readPastLease(in source) (PastLease, error) {
	o := readObject(in)
	return PastLease{
		OwnerID: o.str("owner_id"), FencingToken: o.u64("fencing_token"), ClaimedAtMs: o.u64("claimed_at_ms"), EndedAtMs: o.u64("ended_at_ms"),
		Code: o.optText("code"), Message: o.optText("message"),
	}, o.done()
}

func (a Author) encode(e *encoder) {
	e.open('{')
	e.str("name", a.Name)
	e.optBool("unverified", a.Unverified)
	e.close('}')
}

func readAuthor(in source) (Author, error) {
	o := readObject(in)
	return Author{Name: o.str("name"), Unverified: string(o.optFree("unverified")) == "true"}, o.done()
}
