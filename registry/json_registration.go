package registry

import (
	"slices"
	"strconv"
	"strings"
)

// The forms of spec 3.2 to 3.9: what a process is registered with, and where it came
// from.

func (c CausalRef) encode(e *encoder) {
	e.open('{')
	e.word("type", c.Kind)
	switch c.Kind {
	case CausalTurn:
		e.str("session_id", c.SessionID)
		if c.TurnID == nil {
			e.fail("caused_by.turn_id is missing")
		}
		e.optStr("turn_id", c.TurnID)
	case CausalEffect:
		e.str("session_id", c.SessionID)
		e.optStr("turn_id", c.TurnID)
		e.str("effect_id", c.EffectID)
	case CausalToolCall:
		e.str("session_id", c.SessionID)
		e.str("call_id", c.CallID)
	case CausalProcess:
		e.str("process_id", c.ProcessID)
	case CausalProcessEvent:
		e.str("process_id", c.ProcessID)
		e.u64("sequence", c.Sequence)
	case CausalTriggerOccurrence:
		e.str("occurrence_id", c.OccurrenceID)
	case CausalSessionNode:
		e.str("session_id", c.SessionID)
		e.str("node_id", c.NodeID)
	default:
		e.fail("unknown causal kind %q", c.Kind)
	}
	e.close('}')
}

func readCausalRef(in source) (CausalRef, error) {
	o := readObject(in)
	c := CausalRef{Kind: required(o, "type", readWord[CausalKind])}
	switch c.Kind {
	case CausalTurn:
		c.SessionID = o.str("session_id")
		c.TurnID = new(o.str("turn_id"))
	case CausalEffect:
		c.SessionID = o.str("session_id")
		c.TurnID = o.optStr("turn_id")
		c.EffectID = o.str("effect_id")
	case CausalToolCall:
		c.SessionID = o.str("session_id")
		c.CallID = o.str("call_id")
	case CausalProcess:
		c.ProcessID = o.str("process_id")
	case CausalProcessEvent:
		c.ProcessID = o.str("process_id")
		c.Sequence = o.u64("sequence")
	case CausalTriggerOccurrence:
		c.OccurrenceID = o.str("occurrence_id")
	case CausalSessionNode:
		c.SessionID = o.str("session_id")
		c.NodeID = o.str("node_id")
	}
	return c, o.done()
}

func (p Originator) encode(e *encoder) {
	e.open('{')
	if p.Scope == nil {
		e.str("type", "host")
	} else {
		e.str("type", "session")
		e.object("scope", *p.Scope)
	}
	e.close('}')
}

func readOriginator(in source) (Originator, error) {
	o := readObject(in)
	var origin Originator
	if required(o, "type", oneOf("host", "session")) == "session" {
		origin.Scope = new(required(o, "scope", readSessionScope))
	}
	return origin, o.done()
}

func (p ProcessInput) encode(e *encoder) {
	e.open('{')
	e.word("type", p.Kind)
	switch p.Kind {
	case InputToolCall:
		e.free("call", p.Call)
	case InputEngine:
		e.str("kind", p.Engine)
		e.freeOrNull("payload", p.Payload)
	case InputSessionTurn:
		e.free("create_request", p.CreateRequest)
		e.free("turn_input", p.TurnInput)
		e.free("output_contract", p.OutputContract)
	case InputExternal:
		e.freeOrNull("metadata", p.Metadata)
	default:
		e.fail("unknown input kind %q", p.Kind)
	}
	e.close('}')
}

func readProcessInput(in source) (ProcessInput, error) {
	o := readObject(in)
	p := ProcessInput{Kind: required(o, "type", readWord[InputKind])}
	switch p.Kind {
	case InputToolCall:
		p.Call = o.free("call")
	case InputEngine:
		p.Engine = o.str("kind")
		p.Payload = o.freeOrNull("payload")
	case InputSessionTurn:
		p.CreateRequest = o.free("create_request")
		p.TurnInput = o.free("turn_input")
		p.OutputContract = o.free("output_contract")
	case InputExternal:
		p.Metadata = o.freeOrNull("metadata")
	}
	return p, o.done()
}

func (s Selector) encode(e *encoder) {
	if s.Kind == SelectPayload {
		e.string(SelectPayload.String())
		return
	}
	e.open('{')
	switch s.Kind {
	case SelectPointer, SelectPresent:
		e.str(s.Kind.String(), s.Text)
	case SelectConst:
		e.free(s.Kind.String(), s.Const)
	case SelectTemplate:
		e.openObject(s.Kind.String())
		e.str("template", s.Text)
		e.openObject("fields")
		for _, field := range s.SortedFields() {
			e.freeKey(field.Name)
			field.Selector.encode(e)
		}
		e.close('}')
		e.close('}')
	default:
		e.fail("unknown selector kind %q", s.Kind)
	}
	e.close('}')
}

// SortedFields returns a template's fields sorted bytewise by name, keeping only the last of
// duplicate names. Callers should supply them that way, but a template must hash the same if they
// do not.
func (s Selector) SortedFields() []TemplateField {
	for i := 1; i < len(s.Fields); i++ {
		if s.Fields[i-1].Name >= s.Fields[i].Name {
			return sortFields(slices.Clone(s.Fields))
		}
	}
	return s.Fields
}

// sortFields sorts in place.
func sortFields(fields []TemplateField) []TemplateField {
	slices.Reverse(fields) // CompactFunc keeps the first of equal names
	slices.SortStableFunc(fields, func(a, b TemplateField) int { return strings.Compare(a.Name, b.Name) })
	return slices.CompactFunc(fields, func(a, b TemplateField) bool { return a.Name == b.Name })
}

// readVariant reads a word, or an object with exactly one member. The text of the
// content is nil for a word.
func readVariant(in source) (name string, content source, err error) {
	if in.text[0] == '"' {
		name, err = readString(in)
		return name, source{}, err
	}
	o := readObject(in)
	if o.err == nil && len(o.members) != 1 {
		o.err = badForm("expected a string or an object with exactly one field")
	}
	if o.err != nil {
		return "", source{}, o.err
	}
	return o.members[0].name, source{o.members[0].value, in.strict}, nil
}

func readSelector(in source) (Selector, error) {
	name, content, err := readVariant(in)
	if err != nil {
		return Selector{}, err
	}
	var s Selector
	if err := s.Kind.UnmarshalText([]byte(name)); err != nil {
		return s, badForm("unknown selector")
	}
	switch {
	case s.Kind == SelectPayload && content.text == nil:
	case content.text == nil:
		err = badForm("unknown selector")
	case s.Kind == SelectPointer || s.Kind == SelectPresent:
		s.Text, err = readString(content)
	case s.Kind == SelectConst:
		s.Const = content.text
	case s.Kind == SelectTemplate:
		o := readObject(content)
		s.Text = o.str("template")
		s.Fields = orDefault(o, "fields", nil, readFields)
		err = o.done()
	default:
		err = badForm("unknown selector")
	}
	if err != nil && content.text != nil {
		err = inMember(name, err)
	}
	return s, err
}

func readFields(in source) ([]TemplateField, error) {
	o := readObject(in)
	var fields []TemplateField
	o.each(func(name string, value []byte) {
		fields = append(fields, TemplateField{Name: name, Selector: readAt(o, name, value, readSelector)})
	})
	return sortFields(fields), o.done()
}

func (t TerminalSpec) encode(e *encoder) {
	e.open('{')
	e.word("state", t.State)
	encodeOptional(e, "await_output", t.AwaitOutput)
	e.close('}')
}

func readTerminalSpec(in source) (TerminalSpec, error) {
	o := readObject(in)
	return TerminalSpec{
		State:       required(o, "state", readTerminalState),
		AwaitOutput: optional(o, "await_output", readSelector),
	}, o.done()
}

// readTerminalState reads a state that an event can end a process in.
func readTerminalState(in source) (ProcessState, error) {
	state, err := readWord[ProcessState](in)
	if err == nil && !state.Terminal() {
		err = badForm("expected a terminal state, got " + state.String())
	}
	return state, err
}

// defaultDedupeKey is that of a wake without one.
var defaultDedupeKey = DedupeKey{Kind: DedupeEventIdentity}

func (d DedupeKey) encode(e *encoder) {
	switch d.Kind {
	case DedupeEventIdentity, 0:
		e.string(DedupeEventIdentity.String())
		return
	}
	e.open('{')
	switch {
	case d.Kind == DedupeSelector && d.Selector != nil:
		e.object("selector", *d.Selector)
	case d.Kind == DedupeConst:
		e.str("const", d.Const)
	default:
		e.fail("unknown or incomplete dedupe key %q", d.Kind)
	}
	e.close('}')
}

func readDedupeKey(in source) (DedupeKey, error) {
	name, content, err := readVariant(in)
	if err != nil {
		return DedupeKey{}, err
	}
	var d DedupeKey
	if err := d.Kind.UnmarshalText([]byte(name)); err != nil {
		return d, badForm("unknown dedupe key")
	}
	switch {
	case d.Kind == DedupeEventIdentity && content.text == nil:
	case content.text == nil:
		err = badForm("unknown dedupe key")
	case d.Kind == DedupeSelector:
		var selector Selector
		selector, err = readSelector(content)
		d.Selector = &selector
	case d.Kind == DedupeConst:
		d.Const, err = readString(content)
	default:
		err = badForm("unknown dedupe key")
	}
	return d, err
}

func (t ProcessEventType) encode(e *encoder) {
	e.open('{')
	e.str("name", t.Name)
	e.openObject("payload_schema")
	e.free("schema", t.PayloadSchema)
	e.close('}')
	e.object("semantics", t.Semantics)
	e.close('}')
}

func readProcessEventType(in source) (ProcessEventType, error) {
	o := readObject(in)
	return ProcessEventType{
		Name: o.str("name"),
		PayloadSchema: orDefault(o, "payload_schema", JSON("{}"), func(in source) (JSON, error) {
			wrapper := readObject(in)
			return wrapper.free("schema"), wrapper.done()
		}),
		Semantics: orDefault(o, "semantics", EventSemanticsSpec{}, readEventSemanticsSpec),
	}, o.done()
}

// defaultFencingMode is left out, so that a registration has one hash.
const defaultFencingMode = FencingOptional

func (r ProcessRegistration) encode(e *encoder) {
	e.open('{')
	e.str("id", r.ID)
	r.members(e)
	e.close('}')
}

func readProcessRegistration(in source) (ProcessRegistration, error) {
	o := readObject(in)
	id, r := o.str("id"), readProcessRegistrationMembers(o)
	r.ID = id
	return r, o.done()
}

// labels are an object from keys to values.
type labels []Label

func (l labels) encode(e *encoder) {
	e.open('{')
	for _, label := range l {
		e.freeKey(label.Key)
		e.string(label.Value)
	}
	e.close('}')
}

// readLabels sorts them, and takes the last one of a key.
func readLabels(in source) ([]Label, error) {
	o := readObject(in)
	var list []Label
	o.each(func(name string, value []byte) {
		label := Label{name, readAt(o, strconv.Quote(name), value, readString)}
		if i, found := slices.BinarySearchFunc(list, label.Key, func(l Label, key string) int { return strings.Compare(l.Key, key) }); found {
			list[i] = label
		} else {
			list = slices.Insert(list, i, label)
		}
	})
	return list, o.done()
}

// amounts are an object from units to numbers.
type amounts []Amount

func (a amounts) encode(e *encoder) {
	e.open('{')
	for _, amount := range a {
		e.freeKey(amount.Unit)
		e.buf = strconv.AppendUint(e.buf, amount.Value, 10)
	}
	e.close('}')
}

// readAmounts sorts them. Validation rejects a unit that comes twice.
func readAmounts(in source) ([]Amount, error) {
	o := readObject(in)
	var list []Amount
	o.each(func(name string, value []byte) {
		list = append(list, Amount{name, readAt(o, strconv.Quote(name), value, readU64)})
	})
	slices.SortFunc(list, func(a, b Amount) int { return strings.Compare(a.Unit, b.Unit) })
	return list, o.done()
}
