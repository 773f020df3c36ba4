package cmdline

import (
	"strings"

	"github.com/spf13/cobra"
)

// Subject is the noun under which a shared command is called. "job" and "process" share one
// implementation of these commands, and differ only in the wording of help, errors and hints.
type Subject struct{ Name, Plural string }

var (
	JobSubject     = Subject{"job", "jobs"}
	ProcessSubject = Subject{"process", "processes"}
)

// SubjectOf returns the noun for hints about cmd: "job" under the job command, otherwise "process".
func SubjectOf(cmd *cobra.Command) Subject {
	if cmd != nil && cmd.HasParent() && cmd.Parent().Name() == JobSubject.Name {
		return JobSubject
	}
	return ProcessSubject
}

// Expand fills the placeholders {job} and {jobs} in a constant text.
func (n Subject) Expand(text string) string {
	return strings.NewReplacer("{job}", n.Name, "{jobs}", n.Plural).Replace(text)
}

// OneID requires the ID as the only argument.
func (n Subject) OneID() cobra.PositionalArgs { return One(n.Name + " id") }
