//go:build !unix

package chaos

import (
	"context"
	"errors"
)

// Run always fails on this platform.
func Run(context.Context, Options) (*Verdict, error) {
	return nil, errors.New("fault injection requires Unix signals: run it on Linux, macOS or WSL")
}
