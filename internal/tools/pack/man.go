package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// manPages generates man pages for cmd and its subcommands from their help. Cobra's own generator
// would add dependencies to go.mod, and it treats help text as Markdown.
func manPages(b *build, cmd *cobra.Command) []file {
	var page strings.Builder
	line := func(format string, texts ...string) {
		var escaped []any
		for _, text := range texts {
			escaped = append(escaped, roff.Replace(text))
		}
		fmt.Fprintf(&page, format+"\n", escaped...)
	}
	// \& keeps a line that begins with a dot from being a request.
	lines := func(text string) {
		for each := range strings.Lines(text) {
			line(`\&%s`, strings.TrimRight(each, " \n"))
		}
	}

	line(`.TH %s 1 `+b.time.Format(time.DateOnly)+` "Holdfast %s"`, strings.ToUpper(pageName(cmd)), b.version)
	line(".nh\n.ad l\n.SH NAME\n%s \\- %s", pageName(cmd), cmd.Short)
	line(".SH SYNOPSIS")
	if cmd.HasAvailableSubCommands() {
		lines(cmd.CommandPath() + " COMMAND [flags]")
	} else {
		lines(cmd.UseLine())
	}
	line(".SH DESCRIPTION")
	for i, paragraph := range strings.Split(cmd.Long, "\n\n") {
		if i > 0 {
			line(".PP")
		}
		if strings.Contains(paragraph, "  ") { // a list or a table
			line(".nf")
			lines(paragraph)
			line(".fi")
		} else {
			lines(paragraph)
		}
	}

	var below []file
	if cmd.HasAvailableSubCommands() {
		line(".SH COMMANDS")
	}
	for _, child := range cmd.Commands() {
		if child.IsAvailableCommand() {
			line(".TP\n.BR %s (1)", pageName(child))
			lines(child.Short)
			below = append(below, manPages(b, child)...)
		}
	}
	if cmd.HasAvailableLocalFlags() {
		line(".SH OPTIONS")
	}
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if !flag.Hidden {
			form, meaning := flagHelp(flag)
			line(".TP\n\\fB%s\\fR", form)
			lines(meaning)
		}
	})
	line(".SH EXAMPLES\n.nf")
	lines(cmd.Example)
	line(".fi")
	if cmd.HasParent() {
		line(".SH SEE ALSO\n.BR holdfast (1)\nlists the global flags and the exit codes.")
	}
	return append([]file{{pageName(cmd) + ".1", []byte(page.String())}}, below...)
}

// roff escapes the characters that man would interpret, or typeset in a form that shells reject.
var roff = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`, "…", "...")

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// flagHelp returns the two columns that --help has for a flag. It lets pflag format them,
// since only pflag knows which defaults are worth showing.
func flagHelp(flag *pflag.Flag) (form, meaning string) {
	var alone pflag.FlagSet
	alone.AddFlag(flag)
	form, meaning, _ = strings.Cut(strings.TrimSpace(alone.FlagUsages()), "  ")
	return form, strings.TrimSpace(meaning)
}
