//go:build unix

package ui

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// WithoutSIGPIPE returns a writer to the same stream that fails with EPIPE if the stream is a closed
// pipe, instead of ending the process.
//
// Go dies of SIGPIPE only on descriptors 1 and 2, so a duplicate is enough. Handling the signal would
// affect both streams, and ignoring it would also change the pipelines of shell jobs.
func WithoutSIGPIPE(stream io.Writer) io.Writer {
	file, ok := stream.(*os.File)
	if !ok {
		return stream
	}
	fd, err := unix.FcntlInt(file.Fd(), unix.F_DUPFD_CLOEXEC, unix.Stderr+1)
	if err != nil {
		return stream // it works for as long as it has a reader
	}
	return os.NewFile(uintptr(fd), file.Name())
}
