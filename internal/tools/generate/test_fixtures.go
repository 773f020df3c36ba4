package main

import (
	"fmt"
	"strings"
)

// tests writes the test code that is the same for every type and call: the values that must survive
// a round trip over the wire, a backend that records its calls, and the calls with fully populated
// arguments.
func (g *generator) tests(calls []call, pairs map[string]string) {
	write := g.begin("transport/wire/_test", "wire")
	write("var trips = []trip{\n")
	for _, name := range sortedKeys(pairs) {
		if !g.wire.declared[name+"FromPB"] {
			write("newTrip(%[1]q, %[1]sToPB, (*decoder).%[1]s),\n", lower(name))
		}
	}
	write("}\n")

	backend := g.begin("transport/_test", "transport", "context", "google.golang.org/protobuf/proto", module+"registry", module+"transport/pb", module+"transport/wire", module+"transport/wire/wiretest")
	client := g.begin("client/_test", "client", "context", module+"registry", module+"transport/pb", module+"transport/wire", module+"transport/wire/wiretest")
	var rows, cases strings.Builder
	for _, c := range calls {
		if c.name == "Batch" || c.name == "CreateToken" || c.name == "DurabilityTier" {
			continue // special cases with handwritten tests
		}
		var full, recorded []string
		for i, typ := range c.types[1:] {
			full = append(full, fmt.Sprintf("wiretest.Full[%s](%d)", qualified(typ), i+1))
			recorded = append(recorded, fmt.Sprintf("args[%d].(%s)", i, qualified(typ)))
		}
		request := func(values []string) string {
			if len(values) == 0 {
				return fmt.Sprintf("new(pb.%sRequest)", c.name)
			}
			return fmt.Sprintf("wire.%sRequest(%s)", c.name, strings.Join(values, ", "))
		}
		signature, names := signature(c.method.arguments, c.types, ""), strings.Join(append([]string{"f", "ctx", fmt.Sprintf("%q", c.name)}, strings.Fields(strings.ReplaceAll(c.names("", same), ",", " "))...), ", ")
		arguments := strings.Join(append([]string{"ctx"}, full...), ", ")
		fmt.Fprintf(&rows, "{%q, ", c.name)
		if len(full) == 0 {
			rows.WriteString("nil, ")
		} else {
			fmt.Fprintf(&rows, "[]any{%s}, ", strings.Join(full, ", "))
		}
		if len(c.returns) == 1 {
			backend("func (f *fakeBackend) %s(%s) error { return done(%s) }\n\n", c.name, signature, names)
			fmt.Fprintf(&rows, "nil, func(args []any) proto.Message { return %s }, nil},\n", request(recorded))
			fmt.Fprintf(&cases, "{%q, func(ctx context.Context, c *Client) (any, error) { return nil, c.%s(%s) },\n%s, new(pb.%sResponse), nil},\n", c.name, c.name, arguments, request(full), c.name)
			continue
		}
		answer := qualified(c.returns[0])
		backend("func (f *fakeBackend) %s(%s) (%s, error) { return reply[%s](%s) }\n\n", c.name, signature, answer, answer, names)
		fmt.Fprintf(&rows, "answerOf[%s](), func(args []any) proto.Message { return %s }, result(wire.%sResult)},\n", answer, request(recorded), c.name)
		fmt.Fprintf(&cases, "{%q, func(ctx context.Context, c *Client) (any, error) { return c.%s(%s) },\n%s, wire.%sResponse(wiretest.Full[%s](9)), wiretest.Full[%s](9)},\n", c.name, c.name, arguments, request(full), c.name, answer, answer)
	}
	backend("var plainCalls = []callRow{\n%s}\n", rows.String())
	client("var plainMethods = []methodCase{\n%s}\n", cases.String())
}
