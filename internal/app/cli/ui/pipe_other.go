//go:build !unix

package ui

import "io"

// WithoutSIGPIPE returns stream, because this system has no such signal.
func WithoutSIGPIPE(stream io.Writer) io.Writer { return stream }
