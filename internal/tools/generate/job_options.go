package main

import (
	"fmt"
	"slices"
	"strings"
)

// notOptions are the fields of the message JobSpec that jobs.Options does not have.
var notOptions = []string{"Kind", "Input", "LargeInput"}

// jobOptions writes the job API's conversion from a JobSpec to jobs.Options. Fields are matched by name.
func (g *generator) jobOptions() {
	options := g.packages["internal/core/jobs"].structs["Options"]
	parts := g.partsOf("", options, "JobSpec")
	for _, carrier := range g.carriers("JobSpec") {
		if !slices.Contains(notOptions, carrier.name) && !slices.ContainsFunc(parts, func(p part) bool { return p.carrier == carrier }) {
			g.problem("jobs.Options has no field for JobSpec.%s", carrier.name)
		}
	}
	if len(parts) != len(options) {
		g.problem("jobs.Options has %d fields, of which the message JobSpec has %d: name them alike", len(options), len(parts))
	}
	write := g.begin("internal/app/jobapi", "jobapi", "math", module+"internal/core/jobs", module+"registry", module+"transport/pb")
	write("func optionsOf(spec *pb.JobSpec) (options jobs.Options) {\n")
	for _, p := range parts {
		write("%s\n", g.optionFromPB(p))
	}
	write("return options\n}\n")
}

// optionFromPB sets an option if its message field is present.
func (g *generator) optionFromPB(p part) string {
	from, into := "spec."+p.carrier.name, "options."+p.name
	element := strings.TrimPrefix(strings.TrimLeft(p.typ, "[]*"), "registry.")
	switch {
	case p.typ == p.carrier.typ:
		return fmt.Sprintf("%s = %s", into, from)
	case p.typ == "*"+p.carrier.typ:
		return fmt.Sprintf("if %s {\n%s = new(%s)\n}", isSet(p.carrier.typ, from), into, from)
	case p.typ == "*uint8":
		return fmt.Sprintf("if %s != nil {\n%s = new(uint8(min(*%s, math.MaxUint8)))\n}", from, into, from)
	case strings.HasPrefix(p.typ, "[]"):
		return fmt.Sprintf("for _, m := range %s {\n%s = append(%s, %s)\n}", from, into, into, g.literal(element))
	}
	return fmt.Sprintf("if m := %s; m != nil {\n%s = &%s\n}", from, into, g.literal(element))
}

func isSet(typ, value string) string {
	switch typ {
	case "bool":
		return value
	case "string":
		return value + ` != ""`
	}
	return value + " != 0"
}

// literal converts a message m, whose fields are all scalars, to the struct of package registry.
func (g *generator) literal(name string) string {
	var fields []string
	for _, p := range g.partsOf("", g.registry.structs[name], name) {
		fields = append(fields, p.name+": m."+p.carrier.name)
	}
	return fmt.Sprintf("registry.%s{%s}", name, strings.Join(fields, ", "))
}
