package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// call pairs an RPC with the method of the same name in package registry.
type call struct {
	method
	service string
	// arguments and answers are the method's parameters and results, without context and error.
	arguments, answers []part
}

// calls writes the code for each RPC:
//
//   - wire: XRequest builds a request from the arguments, and XArguments extracts them.
//     XResponse and XResult do the same for the response.
//   - transport: the handler, which calls the method of the backend
//   - client: the method
//   - registry/operation: the batch operation, if the .proto file allows the call in a batch
func (g *generator) calls() (calls []call) {
	for _, service := range []string{"Registry", "Admin"} {
		for _, rpc := range g.messages.interfaces[service+"Client"] {
			if rpc.returns[0] == "*"+rpc.name+"Response" {
				calls = append(calls, g.callOf(service, rpc.name))
			}
		}
	}
	if len(g.problems) > 0 {
		return nil
	}
	write := func(format string, args ...any) { fmt.Fprintf(g.texts["transport/wire"], format, args...) }
	for _, c := range calls {
		g.writeMessages(write, c)
	}
	g.writeSetter(write, "SetSession", "Session", "*pb.SessionStamp")
	g.writeSetter(write, "SetReadLevel", "ReadLevel", "pb.ReadLevel")
	g.writeBatch(write, calls)
	g.writeHandlers(calls)
	g.writeClient(calls)
	return calls
}

func (g *generator) callOf(service, name string) call {
	c := call{service: service}
	for _, methods := range g.registry.interfaces {
		for _, m := range methods {
			if m.name == name && c.name != "" {
				g.problem("the interfaces %s and %s of package registry both have a method %s", c.of, m.of, name)
			} else if m.name == name {
				c.method = m
			}
		}
	}
	if c.name == "" {
		g.problem("no interface of package registry has a method %s, which service %s has", name, service)
		return c
	}
	var arguments, answers []field
	for i, typ := range c.types {
		if typ != "context.Context" {
			arguments = append(arguments, field{name: c.method.arguments[i], typ: typ})
		}
	}
	for i, typ := range c.returns {
		if typ != "error" {
			c.results[i] = cmp.Or(c.results[i], "answer")
			answers = append(answers, field{name: c.results[i], typ: typ})
		}
	}
	c.arguments, c.answers = g.carried(arguments, name+"Request"), g.carried(answers, name+"Response")
	return c
}

// carried finds the message fields that carry arguments or results. A struct that has no such field
// is flattened into the message.
func (g *generator) carried(values []field, message string) (parts []part) {
	// A compact form repeats another field, and is converted by hand.
	carriers := slices.DeleteFunc(g.carriers(message), func(f field) bool { return f.name == "Compact" })
	if message == "DurabilityTierResponse" {
		carriers = carriers[:1] // the other fields describe the node, and its handler sets them
	}
	for _, v := range values {
		found := g.partsOf("", []field{v}, message)
		element, isPage := strings.CutPrefix(v.typ, "Page[")
		switch {
		case len(found) > 0:
		case isPage:
			items := field{name: v.name + ".Items", typ: "[]" + strings.TrimSuffix(element, "]")}
			found = []part{{items, carriers[0]}, {field{name: v.name + ".NextToken", typ: "string"}, carriers[1]}}
		case len(values) == 1 && len(carriers) == 1:
			carriers[0].required = !strings.HasPrefix(v.typ, "*")
			found = []part{{v, carriers[0]}}
		default:
			found = g.partsOf(v.name+".", g.registry.structs[v.typ], message)
			if len(found) == 0 || len(found) != len(g.registry.structs[v.typ]) {
				g.problem("the message %s does not carry all of %s: name its fields like the arguments, or like the fields of one", message, v.name)
			}
		}
		parts = append(parts, found...)
	}
	if len(parts) != len(carriers) && !g.wire.declared[strings.TrimSuffix(message, "Request")+"Arguments"] {
		g.problem("the message %s has %d fields, but only %d match an argument or result: give them the same names", message, len(carriers), len(parts))
	}
	return parts
}

// signature formats values with their package-qualified types.
func signature(names, types []string, without string) string {
	var all []string
	for i, typ := range types {
		if typ != without {
			all = append(all, names[i]+" "+qualified(typ))
		}
	}
	return strings.Join(all, ", ")
}

var exportedName = regexp.MustCompile(`(^|[^.\w])([A-Z]\w*)`)

func qualified(typ string) string { return exportedName.ReplaceAllString(typ, "${1}registry.$2") }

// names lists the arguments of a call, each with a prefix.
func (c *call) names(prefix string, rename func(string) string) string {
	var all []string
	for i, name := range c.method.arguments {
		if c.types[i] != "context.Context" {
			all = append(all, prefix+rename(name))
		}
	}
	return strings.Join(all, ", ")
}

func same(name string) string { return name }

// exported returns an argument's name as a field of an operation.
func exported(name string) string {
	if rest, ok := strings.CutPrefix(name, "ttl"); ok {
		return "TTL" + rest
	}
	return upper(name)
}

func (g *generator) writeMessages(write func(string, ...any), c call) {
	if arguments := signature(c.method.arguments, c.types, "context.Context"); arguments != "" && !g.wire.declared[c.name+"Arguments"] {
		g.writeMaker(write, c.name+"Request", arguments, c.arguments)
		g.writeReader(write, c.name+"Arguments", c.name+"Request", arguments, c.arguments, c.names("", same))
	}
	if answers := signature(c.results, c.returns, "error"); answers != "" {
		g.writeMaker(write, c.name+"Response", answers, c.answers)
		var names []string
		for i, typ := range c.returns {
			if typ != "error" {
				names = append(names, c.results[i])
			}
		}
		if !g.wire.declared[c.name+"Result"] {
			g.writeReader(write, c.name+"Result", c.name+"Response", answers, c.answers, strings.Join(names, ", "))
		}
	}
}

func (g *generator) writeMaker(write func(string, ...any), message, values string, parts []part) {
	write("func %s(%s) *pb.%s {\nout := new(pb.%s)\n", message, values, message, message)
	for _, p := range parts {
		write("%s\n", g.toPB(p, ""))
	}
	write("return out\n}\n\n")
}

func (g *generator) writeReader(write func(string, ...any), name, message, values string, parts []part, names string) {
	write("func %s(m *pb.%s) (%s, err error) {\nd := new(decoder)\n", name, message, values)
	for _, p := range parts {
		write("%s = %s\n", p.name, strings.Replace(g.fromPB(p), "required(", "argument(", 1))
	}
	write("return %s, d.failure()\n}\n\n", names)
}

// writeSetter writes a function that sets a field common to many requests.
func (g *generator) writeSetter(write func(string, ...any), name, fieldName, typ string) {
	write("// %s returns false if the request has no such field.\nfunc %s(request proto.Message, value %s) bool {\nswitch m := request.(type) {\n", name, name, typ)
	for _, message := range sortedKeys(g.messages.structs) {
		if strings.HasSuffix(message, "Request") && slices.ContainsFunc(g.messages.structs[message], func(f field) bool { return f.name == fieldName }) {
			write("case *pb.%s:\nm.%s = value\n", message, fieldName)
		}
	}
	write("default:\nreturn false\n}\nreturn true\n}\n\n")
}

// writeBatch writes the batch operations and their wire conversions.
func (g *generator) writeBatch(wire func(string, ...any), calls []call) {
	calls = slices.DeleteFunc(slices.Clone(calls), func(c call) bool { return g.messages.structs["BatchOperation_"+c.name] == nil })
	write := g.begin("registry/operation", "operation", "context", module+"registry")
	for _, c := range calls {
		write("// %[1]s is [registry.%[2]s.%[1]s] as a batch operation.\ntype %[1]s struct {\n", c.name, c.of)
		for i, name := range c.method.arguments[1:] {
			write("%s %s\n", exported(name), qualified(c.types[i+1]))
		}
		write("}\n\n// Do implements [registry.Operation].\nfunc (o %s) Do(ctx context.Context, r registry.Batchable) (registry.OperationAnswer, error) {\n", c.name)
		method := fmt.Sprintf("r.%s(ctx, %s)", c.name, c.names("o.", exported))
		if len(c.returns) == 1 {
			write("return registry.OperationAnswer{}, %s\n}\n\n", method)
			continue
		}
		fields := g.registry.structs["OperationAnswer"]
		answer := slices.IndexFunc(fields, func(f field) bool { return f.typ == "*"+c.returns[0] })
		if answer < 0 {
			g.problem("registry.OperationAnswer has no field for %s, the result of %s", c.returns[0], c.name)
			continue
		}
		write("answer, err := %s\nreturn registry.OperationAnswer{%s: &answer}, err\n}\n\n", method, fields[answer].name)
	}
	wire("// setOperation returns false for an operation that this version does not know.\n")
	wire("func setOperation(m *pb.BatchOperation, op registry.Operation) bool {\nswitch o := op.(type) {\n")
	for _, c := range calls {
		wire("case operation.%s:\nm.Operation = &pb.BatchOperation_%s{%s: %sRequest(%s)}\n", c.name, c.name, c.name, c.name, c.names("o.", exported))
	}
	wire("default:\nreturn false\n}\nreturn true\n}\n\nfunc operationFromPB(m *pb.BatchOperation) (registry.Operation, error) {\nswitch o := m.GetOperation().(type) {\n")
	for _, c := range calls {
		keyed := c.names("", func(name string) string { return exported(name) + ": " + name })
		wire("case *pb.BatchOperation_%s:\n%s, err := %sArguments(o.%s)\nreturn operation.%s{%s}, err\n", c.name, c.names("", same), c.name, c.name, c.name, keyed)
	}
	wire("default:\nreturn nil, errUnknownOperation()\n}\n}\n")
}

// writeHandlers writes the methods of the server.
func (g *generator) writeHandlers(calls []call) {
	write := g.begin("transport", "transport", "context", module+"registry", module+"transport/pb", module+"transport/wire")
	offered := g.offered("Backend", g.packages["transport"])
	for _, c := range calls {
		service := lower(c.service) + "Service"
		if g.packages["transport"].declared[service+"."+c.name] {
			continue
		}
		write("func (s *%s) %s(ctx context.Context, in *pb.%sRequest) (*pb.%sResponse, error) {\n", service, c.name, c.name, c.name)
		backend, names := "s.backend", c.names("", same)
		if !offered[c.of] {
			write("backend, err := offered[registry.%s](s.backend)\nif err != nil { return nil, err }\n", c.of)
			backend = "backend"
		}
		if names != "" {
			write("%s, err := wire.%sArguments(in)\nif err != nil { return nil, err }\n", names, c.name)
			names = ", " + names
		}
		method := fmt.Sprintf("%s.%s(ctx%s)", backend, c.name, names)
		if len(c.returns) == 1 {
			write("return new(pb.%sResponse), %s\n}\n\n", c.name, method)
			continue
		}
		answers := strings.Join([]string{"answer", "second"}[:len(c.returns)-1], ", ")
		write("%s, err := %s\n", answers, method)
		if strings.HasPrefix(c.returns[0], "Page[") {
			write("defer s.cpu.take()()\n")
		}
		write("return wire.%sResponse(%s), err\n}\n\n", c.name, answers)
	}
}

// offered returns the interfaces that are embedded in another one.
func (g *generator) offered(name string, in *sources) map[string]bool {
	all := make(map[string]bool)
	for _, m := range in.interfaces[name] {
		if m.name == "" {
			embedded := strings.TrimPrefix(m.of, "registry.")
			all[embedded] = true
			for inner := range g.offered(embedded, g.registry) {
				all[inner] = true
			}
		}
	}
	return all
}

// docLink matches a doc link to a name in the same package. Such a link must be qualified when its
// comment is copied to another package.
var docLink = regexp.MustCompile(`\[([A-Z][\w.]*)\]`)

// writeClient writes the client's methods, with the doc comments from package registry.
func (g *generator) writeClient(calls []call) {
	write := g.begin("client", "client", "context", module+"registry", module+"transport/pb", module+"transport/wire")
	for _, c := range calls {
		if g.packages["client"].declared["Client."+c.name] {
			continue
		}
		write("// %s\n", strings.ReplaceAll(docLink.ReplaceAllString(c.doc, "[registry.$1]"), "\n", "\n// "))
		request := fmt.Sprintf("wire.%sRequest(%s)", c.name, c.names("", same))
		if len(c.arguments) == 0 {
			request = fmt.Sprintf("new(pb.%sRequest)", c.name)
		}
		write("func (c *Client) %s(%s) ", c.name, signature(c.method.arguments, c.types, ""))
		if len(c.returns) == 1 {
			write("error {\nreturn c.call(ctx, %q, %s, new(pb.%sResponse))\n}\n\n", c.name, request, c.name)
			continue
		}
		write("(%s, error) {\nreturn ask(ctx, c, %q, %s, new(pb.%sResponse), wire.%sResult)\n}\n\n", qualified(c.returns[0]), c.name, request, c.name, c.name)
	}
}
