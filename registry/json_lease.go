package registry

// The forms of spec 3.17 and 3.18: owners, leases and grants.

// defaultLeaseOwnerLiveness is that of an owner without one.
var defaultLeaseOwnerLiveness = LeaseOwnerLiveness{Kind: LivenessOpaque}

func (l LeaseOwnerLiveness) encode(e *encoder) {
	e.open('{')
	switch l.Kind {
	case LivenessOpaque, 0:
		e.word("kind", LivenessOpaque)
	case LivenessLocalProcess:
		e.word("kind", l.Kind)
		e.str("host_id", l.HostID)
		e.str("boot_id", l.BootID)
		e.u64("pid", uint64(l.PID))
		e.str("process_start", l.ProcessStart)
	default:
		e.fail("unknown liveness kind %q", l.Kind)
	}
	e.close('}')
}

func readLeaseOwnerLiveness(in source) (LeaseOwnerLiveness, error) {
	o := readObject(in)
	l := LeaseOwnerLiveness{Kind: required(o, "kind", readWord[LivenessKind])}
	if l.Kind == LivenessLocalProcess {
		l.HostID = o.str("host_id")
		l.BootID = o.str("boot_id")
		l.PID = o.u32("pid")
		l.ProcessStart = o.str("process_start")
	}
	return l, o.done()
}

func (l ProcessLease) encode(e *encoder) {
	e.open('{')
	e.u64("schema_version", LeaseSchemaVersion)
	l.members(e)
	e.close('}')
}

func readProcessLease(in source) (ProcessLease, error) {
	o := readObject(in)
	// The version is written for others; it is required but never checked.
	o.u32("schema_version")
	return readProcessLeaseMembers(o), o.done()
}

func (c ProcessLeaseClaimOutcome) encode(e *encoder) {
	e.open('{')
	switch {
	case (c.Acquired == nil) == (c.Busy == nil):
		e.fail("a claim outcome is either acquired or busy")
	case c.Acquired != nil:
		e.object("Acquired", *c.Acquired)
	default:
		e.openObject("Busy")
		e.object("holder", *c.Busy)
		e.close('}')
	}
	e.close('}')
}

func readProcessLeaseClaimOutcome(in source) (ProcessLeaseClaimOutcome, error) {
	name, content, err := readVariant(in)
	if err != nil {
		return ProcessLeaseClaimOutcome{}, err
	}
	var lease ProcessLease
	switch {
	case name == "Acquired" && content.text != nil:
		lease, err = readProcessLease(content)
		return ProcessLeaseClaimOutcome{Acquired: &lease}, err
	case name == "Busy" && content.text != nil:
		o := readObject(content)
		lease = required(o, "holder", readProcessLease)
		return ProcessLeaseClaimOutcome{Busy: &lease}, o.done()
	default:
		return ProcessLeaseClaimOutcome{}, badForm("expected Acquired or Busy")
	}
}

func (g ProcessHandleGrantEntry) encode(e *encoder) {
	e.open('[')
	g.Grant.encode(e)
	e.next()
	g.Record.encode(e)
	e.close(']')
}

func readProcessHandleGrantEntry(in source) (ProcessHandleGrantEntry, error) {
	pair, err := listOf(readFree)(in)
	if err != nil {
		return ProcessHandleGrantEntry{}, err
	}
	if len(pair) != 2 {
		return ProcessHandleGrantEntry{}, badForm("expected the pair [grant, record]")
	}
	var entry ProcessHandleGrantEntry
	if entry.Grant, err = readProcessHandleGrant(source{pair[0], in.strict}); err != nil {
		return entry, inMember("[0]", err)
	}
	if entry.Record, err = readProcessRecord(source{pair[1], in.strict}); err != nil {
		return entry, inMember("[1]", err)
	}
	return entry, nil
}
