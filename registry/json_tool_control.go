package registry

import (
	"bytes"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// This file handles tool controls (spec 3.15). The registry does not interpret them, but validates
// them: a payload with a malformed control does not count as an await output. They are stored in
// normalized form, with only the declared fields, in declaration order.

// This key is reserved in a tool value. It marks either an attachment reference or a user object
// that contains the same key.
const (
	toolValueTag        = "$lash_tool_value"
	toolValueAttachment = "attachment"
	toolValueObject     = "object"
)

// readControl returns the normalized form. Raw JSON in it is preserved, and tool values are
// canonicalized.
func readControl(in source) (JSON, error) {
	o, e := readObject(in), &encoder{}
	kind := required(o, "type", oneOf("switch_agent_frame", "finish", "fail"))
	e.open('{')
	e.str("type", kind)
	switch kind {
	case "switch_agent_frame":
		e.str("frame_id", o.str("frame_id"))
		if nodes := orDefault(o, "initial_nodes", nil, listOf(readFree)); len(nodes) > 0 {
			e.key("initial_nodes")
			e.open('[')
			for _, node := range nodes {
				e.next()
				e.raw(node)
			}
			e.close(']')
		}
		e.optStr("task", o.optStr("task"))
	case "finish":
		e.key("value")
		e.raw(required(o, "value", readToolValue))
	case "fail":
		e.key("failure")
		e.raw(required(o, "failure", readToolFailure))
	}
	e.close('}')
	return written(o, e)
}

func written(o *object, e *encoder) (JSON, error) {
	if err := o.done(); err != nil {
		return nil, err
	}
	return e.buf, e.err
}

func readToolFailure(in source) (JSON, error) {
	o, e := readObject(in), &encoder{}
	e.open('{')
	e.str("class", required(o, "class", readWord[FailureClass]).String())
	e.str("code", o.str("code"))
	e.str("message", o.str("message"))
	e.str("source", required(o, "source", oneOf("runtime", "tool", "plugin", "policy", "cancellation")))
	e.key("retry")
	e.raw(required(o, "retry", readRetry))
	if value := optional(o, "raw", readToolValue); value != nil {
		e.free("raw", *value)
	}
	e.close('}')
	return written(o, e)
}

func readRetry(in source) (JSON, error) {
	o, e := readObject(in), &encoder{}
	kind := required(o, "type", oneOf("never", "safe", "exhausted"))
	e.open('{')
	e.str("type", kind)
	switch kind {
	case "safe":
		if after := optional(o, "after_ms", readU64); after != nil {
			e.u64("after_ms", *after)
		}
	case "exhausted":
		e.u64("attempts", uint64(o.u32("attempts")))
	}
	e.close('}')
	return written(o, e)
}

// readToolValue returns the canonical form of a tool value: JSON in which every object with the
// reserved key has one of the two reserved shapes.
func readToolValue(in source) (JSON, error) {
	plain, err := jsontext.Append(nil, in.text, MaxJSONDepth, false)
	if err != nil {
		return nil, badForm(err.Error())
	}
	if !bytes.Contains(plain, []byte(`"`+toolValueTag+`"`)) {
		return plain, nil
	}
	e := &encoder{}
	if err := writeToolValue(e, source{plain, in.strict}); err != nil {
		return nil, err
	}
	return e.buf, e.err
}

func writeToolValue(e *encoder, in source) error {
	switch in.text[0] {
	case '[':
		elements, err := listOf(readFree)(in)
		if err != nil {
			return err
		}
		e.open('[')
		for i, element := range elements {
			e.next()
			if err := writeToolValue(e, source{element, in.strict}); err != nil {
				return inMember("["+strconv.Itoa(i)+"]", err)
			}
		}
		e.close(']')
		return nil
	case '{':
		return writeToolObject(e, readObject(in))
	default:
		e.raw(in.text)
		return nil
	}
}

func writeToolObject(e *encoder, o *object) error {
	if o.err != nil {
		return o.err
	}
	if o.get(toolValueTag) == nil {
		return writeToolEntries(e, o)
	}
	tag := required(o, toolValueTag, oneOf(toolValueAttachment, toolValueObject))
	if o.err == nil && len(o.members) != 2 {
		o.fail(toolValueTag, badForm("an object with the reserved key must have exactly two fields"))
	}
	if tag == toolValueAttachment {
		reference := required(o, "ref", readAttachmentRef)
		if o.err == nil {
			e.open('{')
			e.str(toolValueTag, tag)
			e.free("ref", reference)
			e.close('}')
		}
		return o.err
	}
	content := required(o, "entries", readFree)
	if o.err != nil {
		return o.err
	}
	entries := readObject(source{content, o.strict})
	// Without the reserved key among the entries no escape is needed.
	if entries.err != nil || entries.get(toolValueTag) == nil {
		return writeToolEntries(e, entries)
	}
	e.open('{')
	e.str(toolValueTag, tag)
	e.key("entries")
	err := writeToolEntries(e, entries)
	e.close('}')
	return err
}

// writeToolEntries writes an object whose keys have no special meaning.
func writeToolEntries(e *encoder, o *object) error {
	if o.err != nil {
		return o.err
	}
	e.open('{')
	for _, m := range o.members {
		e.freeKey(m.name)
		if err := writeToolValue(e, source{m.value, o.strict}); err != nil {
			return inMember(m.name, err)
		}
	}
	e.close('}')
	return nil
}

func readAttachmentRef(in source) (JSON, error) {
	o, e := readObject(in), &encoder{}
	e.open('{')
	e.str("id", o.str("id"))
	e.str("media_type", o.str("media_type"))
	e.u64("byte_len", o.u64("byte_len"))
	for _, name := range [...]string{"width", "height"} {
		if size := optional(o, name, readU32); size != nil {
			e.u64(name, uint64(*size))
		}
	}
	e.optStr("label", o.optStr("label"))
	e.close('}')
	return written(o, e)
}
