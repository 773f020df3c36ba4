package ui

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
)

// IsTerminal reports whether file is a character device other than /dev/null.
func IsTerminal(file *os.File) bool {
	info, err := file.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err == nil && !os.SameFile(info, null)
}

// Ask writes a prompt to stderr and reports whether the reply is exactly "yes". If ctx is canceled
// first, the reading goroutine leaks, which is harmless because the command is about to exit.
func (term *Terminal) Ask(ctx context.Context, question string) (bool, error) {
	fmt.Fprint(term.Stderr, question)
	type reply struct {
		line string
		err  error
	}
	replies := make(chan reply, 1)
	go func() {
		line, err := bufio.NewReader(io.LimitReader(term.Stdin, 1<<10)).ReadString('\n')
		replies <- reply{line, err}
	}()
	select {
	case r := <-replies:
		if r.err != nil && !errors.Is(r.err, io.EOF) {
			return false, fmt.Errorf("read confirmation: %w", r.err)
		}
		return strings.TrimSpace(r.line) == "yes", nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
