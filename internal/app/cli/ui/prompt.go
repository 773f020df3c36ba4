package ui

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/mattn/go-isatty"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

// IsTerminal reports whether a stream is a terminal, or a console on Windows.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && isatty.IsTerminal(file.Fd())
}

// CannotConfirm returns the usage error for a command that needs --yes, because nobody can answer
// its prompt.
func CannotConfirm(action string) error {
	return cmdline.Usagef("--yes", "cannot ask for confirmation because stdin is not a terminal: pass --yes to %s", action)
}

// NotConfirmed returns the error for a prompt that was declined.
func NotConfirmed(message string) error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--yes"}, "%s", message)
}

// Confirm writes a prompt to stderr, and returns declined unless the reply is exactly "yes". If ctx
// is canceled first, the reading goroutine leaks, which is harmless because the command is about to exit.
func (term *Terminal) Confirm(ctx context.Context, question string, declined error) error {
	fmt.Fprint(term.Stderr, question)
	replied := make(chan error, 1)
	go func() {
		switch line, err := bufio.NewReader(io.LimitReader(term.Stdin, 1<<10)).ReadString('\n'); {
		case err != nil && !errors.Is(err, io.EOF):
			replied <- fmt.Errorf("read confirmation: %w", err)
		case strings.TrimSpace(line) != "yes":
			replied <- declined
		default:
			replied <- nil
		}
	}()
	select {
	case err := <-replied:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
