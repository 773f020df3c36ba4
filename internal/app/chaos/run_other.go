//go:build !unix

package chaos

import (
	"context"
	"errors"
)

// Run needs a Unix.
func Run(context.Context, Options) (*Verdict, error) {
	return nil, errors.New("workers are paused and stopped with the signals of a Unix: run it on Linux or macOS, or in WSL")
}
