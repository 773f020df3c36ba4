package main

import (
	"fmt"
	"regexp"
	"strings"
)

const module = "github.com/holdfast-registry/holdfast/"

// conversions writes, for each struct of package registry that has a message:
//
//	func fenceToPB(in *registry.Fence) *pb.Fence
//	func fillFence(out *pb.Fence, in *registry.Fence)     // for lists: one allocation for all
//	func (d *decoder) fence(m *pb.Fence) registry.Fence
//
// It also writes FenceToPB and FenceFromPB, each only if another package calls it. Fields are
// matched by name. A handwritten conversion that only adds something can call fillFenceFields or
// d.fenceFields, which are then generated.
func (g *generator) conversions() map[string]string {
	write := g.begin("transport/wire", "wire", "math", "google.golang.org/protobuf/proto", module+"registry", module+"registry/operation", module+"transport/pb")
	write("var _ = math.MaxUint8\n\n")
	pairs := make(map[string]string)
	for name := range g.registry.structs {
		if g.messages.structs[name] != nil && !partsOfStreams[name] {
			pairs[name] = name
		}
	}
	for _, fields := range g.registry.structs {
		for _, f := range fields {
			if f.typ == "*Error" {
				pairs["Error"] = "ErrorDetail"
			}
		}
	}
	pairs["OperationAnswer"] = "BatchAnswer"
	for _, name := range sortedKeys(pairs) {
		g.convert(write, name, pairs[name])
	}
	return pairs
}

// partsOfStreams lists the types whose messages have additional fields; see
// transport/wire/watch.go.
var partsOfStreams = map[string]bool{"EventWatch": true, "WatchedEvents": true}

func (g *generator) convert(write func(string, ...any), name, message string) {
	small, byHand := lower(name), g.wire.declared
	if g.called[name+"ToPB"] && !byHand[name+"ToPB"] {
		write("func %sToPB(in registry.%s) *pb.%s { return %sToPB(&in) }\n\n", name, name, message, small)
	}
	if g.called[name+"FromPB"] && !byHand[name+"FromPB"] {
		write("func %sFromPB(m *pb.%s) (registry.%s, error) { return decode(m, %q, (*decoder).%s) }\n\n", name, message, name, small, small)
	}
	parts := g.partsOf("", g.registry.structs[name], message)
	if !byHand[small+"ToPB"] {
		write("func %sToPB(in *registry.%s) *pb.%s {\nout := new(pb.%s)\nfill%s(out, in)\nreturn out\n}\n\n", small, name, message, message, name)
		fill := "fill" + name
		if byHand[fill] {
			fill += "Fields"
		}
		write("func %s(out *pb.%s, in *registry.%s) {\n", fill, message, name)
		g.complete(name, message, parts)
		for _, p := range parts {
			write("%s\n", g.toPB(p, "in."))
		}
		write("}\n\n")
	}
	reader := small
	if byHand["decoder."+small] {
		reader += "Fields"
		if !g.wire.used[reader] {
			return
		}
	}
	write("func (d *decoder) %s(m *pb.%s) registry.%s {\nif m == nil { return registry.%s{} }\nreturn registry.%s{\n", reader, message, name, name, name)
	for _, p := range parts {
		write("%s: %s,\n", strings.TrimPrefix(p.name, "."), g.fromPB(p))
	}
	write("}\n}\n\n")
}

// part is a value with the field of the message that carries it.
type part struct {
	field
	carrier field
}

// ofCalls lists the request fields that are common to all calls.
var ofCalls = map[string]bool{"Session": true, "ReadLevel": true}

// carriers are the fields of a message that carry values.
func (g *generator) carriers(message string) (fields []field) {
	for _, f := range g.messages.structs[message] {
		if f.tag.Get("protobuf") != "" && !ofCalls[f.name] {
			fields = append(fields, f)
		}
	}
	return fields
}

// partsOf finds the message field that carries each struct field. An embedded struct is carried by
// a field whose name is a suffix of the type's name. inside is the path to the fields.
func (g *generator) partsOf(inside string, fields []field, message string) (parts []part) {
	for _, f := range fields {
		for _, carrier := range g.carriers(message) {
			ours, theirs := strings.ToLower(f.name), strings.ToLower(strings.TrimSuffix(carrier.name, "_"))
			if ours == theirs || f.embedded && strings.HasSuffix(ours, theirs) {
				f := f
				f.name = inside + f.name
				parts = append(parts, part{f, carrier})
				break
			}
		}
	}
	return parts
}

// complete reports a field that would be lost.
func (g *generator) complete(name, message string, parts []part) {
	if ours, theirs := len(g.registry.structs[name]), len(g.carriers(message)); len(parts) != ours || len(parts) != theirs {
		g.problem("registry.%s has %d fields and the message %s %d, of which %d have the same name: name them alike, or write %sToPB and decoder.%s by hand",
			name, ours, message, theirs, len(parts), lower(name), lower(name))
	}
}

// toPB assigns a value to its message field. prefix, such as "in.", precedes the value's name.
func (g *generator) toPB(p part, prefix string) string {
	value, typ := prefix+p.name, p.typ
	assign := func(format string, args ...any) string {
		return "out." + p.carrier.name + " = " + fmt.Sprintf(format, args...)
	}
	element, isList := strings.CutPrefix(typ, "[]")
	element, isPointer := strings.CutPrefix(element, "*")
	switch {
	case typ == p.carrier.typ && !g.isOurs(element) || typ == "JSON":
		return assign("%s", value)
	case typ == "int":
		return assign("int64(%s)", value)
	case typ == "uint8":
		return assign("uint32(%s)", value)
	case g.registry.isWord(typ):
		return assign("pb.%s(%s)", p.carrier.typ, value)
	case isList:
		return assign("rows(%s, fill%s)", value, element)
	case isPointer:
		return assign("pointer(%s, %sToPB)", value, lower(element))
	}
	text := assign("%sToPB(&%s)", lower(element), value)
	if g.leftOut(p.field) {
		if p.carrier.required {
			g.problem("%s is omitted when zero, but the .proto file marks it as required", p.name)
		}
		return fmt.Sprintf("if %s {\n%s\n}", g.notZero(typ, value), text)
	}
	return text
}

// isOurs reports whether package registry declares a type, which is then distinct from the message
// of the same name.
func (g *generator) isOurs(typ string) bool {
	return g.registry.structs[typ] != nil || g.registry.isWord(typ)
}

// leftOut reports whether a message is omitted when its struct is zero, either because of its tags
// or because all its fields are optional. A handwritten conversion decides for itself.
func (g *generator) leftOut(f field) bool {
	if g.wire.declared[lower(f.typ)+"ToPB"] {
		return false
	}
	for _, key := range []string{"codec", "json", "form"} {
		if strings.Contains(f.tag.Get(key), ",omit") {
			return true
		}
	}
	for _, inner := range g.registry.structs[f.typ] {
		if !strings.HasPrefix(inner.typ, "*") {
			return false
		}
	}
	return true
}

func (g *generator) notZero(typ, value string) string {
	if g.registry.comparable(typ) {
		return fmt.Sprintf("%s != (registry.%s{})", value, typ)
	}
	var all []string
	for _, f := range g.registry.structs[typ] {
		inner := value + "." + f.name
		switch {
		case f.typ == "string":
			all = append(all, inner+` != ""`)
		case f.typ == "bool":
			all = append(all, inner)
		case strings.HasPrefix(f.typ, "*"), strings.HasPrefix(f.typ, "[]"), f.typ == "JSON":
			all = append(all, inner+" != nil")
		case g.registry.structs[f.typ] != nil:
			all = append(all, g.notZero(f.typ, inner))
		default:
			all = append(all, inner+" != 0")
		}
	}
	return strings.Join(all, " || ")
}

// fromPB reads a value from its message field.
func (g *generator) fromPB(p part) string {
	value, name := "m."+p.carrier.name, protoName(p.carrier)
	element, isList := strings.CutPrefix(p.typ, "[]")
	element, isPointer := strings.CutPrefix(element, "*")
	read := func(function string) string {
		return fmt.Sprintf("%s(d, %s, %q, (*decoder).%s)", function, value, name, lower(element))
	}
	switch {
	case p.typ == p.carrier.typ && !g.isOurs(element) || p.typ == "JSON":
		return value
	case p.typ == "int":
		return fmt.Sprintf("clampInt(%s)", value)
	case p.typ == "uint8":
		return fmt.Sprintf("uint8(min(%s, math.MaxUint8))", value)
	case g.registry.isWord(p.typ) && g.wire.declared["decoder."+lower(p.typ)]:
		return fmt.Sprintf("d.%s(%s, %q)", lower(p.typ), value, name)
	case g.registry.isWord(p.typ):
		return fmt.Sprintf("word[registry.%s](d, %s, %q)", p.typ, value, name)
	case isList:
		return read("list")
	case isPointer:
		return read("optional")
	case p.carrier.required:
		return read("required")
	}
	return read("nested")
}

var protoNames = regexp.MustCompile(`\bname=(\w+)`)

// protoName is the name of a field in the .proto file.
func protoName(carrier field) string {
	return protoNames.FindStringSubmatch(carrier.tag.Get("protobuf"))[1]
}
