package ui

import (
	"io"
	"syscall"

	"github.com/holdfast-registry/holdfast/internal/core/oserror"
)

// SurviveClosedStdout discards the output once its reader has exited, as in "holdfast ... | head".
// It is for commands that print before their work is done. All others die of SIGPIPE, so that a
// watch ends, and a secret that was not printed is a failure.
func (term *Terminal) SurviveClosedStdout() {
	term.Stdout = optionalOutput{WithoutSIGPIPE(term.Stdout)}
}

// optionalOutput is a writer for which a closed pipe is not an error.
type optionalOutput struct{ w io.Writer }

func (o optionalOutput) Write(p []byte) (int, error) {
	n, err := o.w.Write(p)
	if oserror.Is(err, syscall.EPIPE) {
		return len(p), nil
	}
	return n, err
}
