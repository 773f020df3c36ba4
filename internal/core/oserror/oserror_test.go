package oserror_test

import (
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/oserror"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantOnly(t *testing.T, err error, want ...syscall.Errno) {
	t.Helper()
	if !oserror.Is(err, want...) {
		t.Errorf("%#v is not recognized as %q", err, want)
	}
	if oserror.Is(err, syscall.ENOSPC) {
		t.Errorf("%#v is mistaken for a full disk", err)
	}
}

func TestIs_AddressInUse(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer listener.Close()
	_, err = net.Listen("tcp", listener.Addr().String())
	wantOnly(t, err, syscall.EADDRINUSE)
}

// connect returns both ends of a TCP connection.
func connect(t *testing.T) (dialed, accepted net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer listener.Close()
	dialed, err = net.Dial("tcp", listener.Addr().String())
	check(t, err)
	t.Cleanup(func() { dialed.Close() })
	accepted, err = listener.Accept()
	check(t, err)
	t.Cleanup(func() { accepted.Close() })
	return dialed, accepted
}

func TestIs_ConnectionRefused(t *testing.T) {
	// The connection keeps the closed listener's port from other tests.
	dialed, _ := connect(t)
	_, err := net.Dial("tcp", dialed.RemoteAddr().String())
	wantOnly(t, err, syscall.ECONNREFUSED)
}

func TestIs_ClosedConnection(t *testing.T) {
	dialed, accepted := connect(t)
	check(t, accepted.Close())
	var err error
	for err == nil {
		_, err = dialed.Write([]byte("unread"))
	}
	wantOnly(t, err, syscall.ECONNRESET, syscall.EPIPE)
}

func TestIs_ClosedPipe(t *testing.T) {
	reader, writer, err := os.Pipe()
	check(t, err)
	defer writer.Close()
	check(t, reader.Close())
	_, err = writer.WriteString("unread")
	wantOnly(t, err, syscall.EPIPE)
}
