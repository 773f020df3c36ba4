package hosts

import (
	"context"
	"io"
	"net"
	"sync"
)

// relay is one address of a node. It forwards connections until it is silenced or closed.
type relay struct {
	listener net.Listener
	backend  string
	tasks    sync.WaitGroup
	// open is canceled by close. forwarding is also canceled by silence, after which connections
	// are accepted and stay open, but receive nothing.
	open, forwarding context.Context
	cancel, silence  context.CancelFunc
}

func newRelay(addr, backend string) (*relay, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	r := &relay{listener: listener, backend: backend}
	r.open, r.cancel = context.WithCancel(context.Background())
	r.forwarding, r.silence = context.WithCancel(r.open)
	r.tasks.Go(r.accept)
	return r, nil
}

func (r *relay) accept() {
	for {
		conn, err := r.listener.Accept()
		if err != nil {
			return
		}
		r.tasks.Go(func() { r.serve(conn) })
	}
}

func (r *relay) serve(conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(r.open, func() { conn.Close() })()
	r.forward(conn)
	if r.forwarding.Err() != nil {
		_, _ = io.Copy(io.Discard, conn)
	}
}

// forward copies both directions until either side closes, or the relay stops forwarding.
func (r *relay) forward(conn net.Conn) {
	backend, err := new(net.Dialer).DialContext(r.forwarding, "tcp", r.backend)
	if err != nil {
		return
	}
	defer backend.Close()
	defer context.AfterFunc(r.forwarding, func() { backend.Close() })()
	r.tasks.Go(func() {
		_, _ = io.Copy(backend, conn)
		backend.Close()
	})
	_, _ = io.Copy(conn, backend)
}

// close closes the listener and all connections. It is idempotent.
func (r *relay) close() {
	r.listener.Close()
	r.cancel()
	r.tasks.Wait()
}
