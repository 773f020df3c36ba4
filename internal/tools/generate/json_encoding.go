package main

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// withoutMethods lists the types that are only encoded inside others, and so get no MarshalJSON.
var withoutMethods = map[string]bool{"Backoff": true, "PastLease": true, "Author": true}

// forms writes the JSON encodings of package registry. The tag `form:"name"` names a field that is
// always present, unless it is a nil pointer. With omitempty it is omitted when zero; with default
// it is always written but optional when decoding. Fields tagged "-" are encoded by hand. JSON
// fields follow the order of the struct, which is part of the registration hash and must never
// change.
func (g *generator) forms() {
	write := g.begin("registry", "registry")
	for _, name := range sortedKeys(g.registry.words) {
		write(`func (w %[1]s) Known() bool { return %[2]s.known(w) }
func (w %[1]s) String() string { return %[2]s.text(w) }
func (w %[1]s) MarshalText() ([]byte, error) { return []byte(w.String()), nil }
func (w *%[1]s) UnmarshalText(text []byte) error { return %[2]s.read(w, text) }

`, name, g.registry.words[name])
	}
	write(`// Every type in spec 3 implements json.Marshaler and json.Unmarshaler. MarshalJSON fails with
// InvalidArgument if a required part is missing or a kind is unknown. UnmarshalJSON is stricter
// than encoding/json: names must match exactly, required fields must be present, and null is not
// accepted for an object. On error it names the field and leaves the receiver unchanged.

`)
	for _, name := range sortedKeys(g.registry.structs) {
		members := g.membersOf(name)
		byHand := g.registry.declared[name+".encode"]
		if !byHand && members == nil {
			continue
		}
		if !withoutMethods[name] {
			write("func (x %s) MarshalJSON() ([]byte, error) { return marshal(x) }\n", name)
			write("func (x *%s) UnmarshalJSON(raw []byte) error { return x.read(source{text: raw}) }\n", name)
			write("func (x *%s) read(in source) error { return unmarshal(x, in, read%s) }\n\n", name, name)
		}
		if members == nil {
			continue
		}
		if byHand {
			write("func (x *%s) members(e *encoder) {\n", name)
		} else {
			write("func (x %s) encode(e *encoder) {\ne.open('{')\n", name)
		}
		for _, f := range members {
			write("%s\n", g.writeMember(f))
		}
		if byHand {
			write("}\n\nfunc read%sMembers(o *object) %s {\nreturn %s{\n", name, name, name)
		} else {
			write("e.close('}')\n}\n\nfunc read%s(in source) (%s, error) {\no := readObject(in)\nreturn %s{\n", name, name, name)
		}
		for _, f := range members {
			write("%s: %s,\n", f.name, g.readMember(f))
		}
		if byHand {
			write("}\n}\n\n")
		} else {
			write("}, o.done()\n}\n\n")
		}
	}
}

// membersOf returns the fields of a struct's JSON encoding. A forgotten field would also be missing
// from the registration hash.
func (g *generator) membersOf(name string) (members []field) {
	all := g.registry.structs[name]
	if !slices.ContainsFunc(all, func(f field) bool { return f.tag.Get("form") != "" }) {
		return nil
	}
	for _, f := range all {
		switch member, option, _ := strings.Cut(f.tag.Get("form"), ","); {
		case member == "-":
		case member == "" || option != "" && option != "omitempty" && option != "default":
			g.problem("registry.%s.%s has the tag `form:%q`: it needs a name, and then omitempty, default or nothing", name, f.name, f.tag.Get("form"))
		default:
			members = append(members, f)
		}
	}
	return members
}

func (g *generator) writeMember(f field) string {
	name, option, _ := strings.Cut(f.tag.Get("form"), ",")
	omit, value := option == "omitempty", "x."+f.name
	element, isList := strings.CutPrefix(f.typ, "[]")
	call := func(function string, value string) string { return fmt.Sprintf("e.%s(%q, %s)", function, name, value) }
	switch {
	case f.typ == "string" && omit:
		return fmt.Sprintf("if %s != \"\" { %s }", value, call("str", value))
	case f.typ == "string":
		return call("str", value)
	case f.typ == "bool" && omit:
		return call("optBool", value)
	case f.typ == "*string":
		return call("optStr", value)
	case strings.HasPrefix(f.typ, "*"):
		return fmt.Sprintf("encodeOptional(e, %q, %s)", name, value)
	case f.typ == "JSON" && omit:
		return call("optFree", value)
	case f.typ == "JSON":
		return call("free", value)
	case g.registry.isWord(f.typ) && omit:
		return fmt.Sprintf("if %s != 0 && %s != default%s { %s }", value, value, f.typ, call("word", value))
	case g.registry.isWord(f.typ):
		return call("word", value)
	case strings.HasPrefix(f.typ, "uint") && omit:
		return call("optU64", "uint64("+value+")")
	case strings.HasPrefix(f.typ, "uint"):
		return call("u64", "uint64("+value+")")
	case g.listForm(f.typ) != "":
		return call("unlessEmpty", g.listForm(f.typ)+"("+value+")")
	case isList:
		function := "encodeList"
		if element == "string" {
			function = "encodeStrings"
		}
		text := fmt.Sprintf("%s(e, %q, %s)", function, name, value)
		if omit {
			return fmt.Sprintf("if len(%s) > 0 { %s }", value, text)
		}
		return text
	case g.registry.structs[f.typ] == nil:
		g.problem("field %s has unsupported type %s: add it to internal/tools/generate/json_encoding.go, or write the encoding by hand", name, f.typ)
	case omit:
		return call("unlessEmpty", value)
	}
	return call("object", value)
}

func (g *generator) readMember(f field) string {
	name, option, _ := strings.Cut(f.tag.Get("form"), ",")
	read := func(function, rest string) string { return fmt.Sprintf("%s(o, %q, %s)", function, name, rest) }
	simple := map[string]string{
		"string": "str", "*string": "optStr", "uint64": "u64", "uint32": "u32", "JSON": "free",
		"string,omitempty": "optText", "uint64,omitempty": "optU64", "uint64,default": "optU64", "JSON,omitempty": "optFree",
		"uint32,omitempty": "optU32",
		"bool,omitempty":   "optBool",
	}
	if function := simple[strings.TrimSuffix(f.typ+","+option, ",")]; function != "" {
		return fmt.Sprintf("o.%s(%q)", function, name)
	}
	element, isList := strings.CutPrefix(f.typ, "[]")
	reader, otherwise := "read"+upper(strings.TrimPrefix(element, "*")), "nil"
	if g.registry.isWord(f.typ) {
		reader = "readWord[" + f.typ + "]"
	}
	if g.listForm(f.typ) != "" {
		reader = "read" + upper(g.listForm(f.typ))
	} else if isList {
		reader = "listOf(" + reader + ")"
	}
	switch {
	case strings.HasPrefix(f.typ, "*"):
		return read("optional", reader)
	case option == "":
		return read("required", reader)
	case g.registry.isWord(f.typ):
		return read("optionalOr", "default"+f.typ+", "+reader)
	case g.registry.declared["default"+f.typ]:
		otherwise = "default" + f.typ
	case f.typ == "string":
		otherwise = `""`
	case f.typ == "uint8":
		otherwise, reader = "0", "readU8"
	case !isList:
		otherwise = f.typ + "{}"
	}
	return read("orDefault", otherwise+", "+reader)
}

// listForm returns the named type that a list is converted to, if that has its own encoding.
func (g *generator) listForm(typ string) string {
	for name, underlying := range g.registry.others {
		if underlying == typ && g.registry.declared[name+".encode"] {
			return name
		}
	}
	return ""
}

func upper(name string) string {
	first, size := utf8.DecodeRuneInString(name)
	return string(unicode.ToUpper(first)) + name[size:]
}

func lower(name string) string {
	first, size := utf8.DecodeRuneInString(name)
	return string(unicode.ToLower(first)) + name[size:]
}
