//go:build slow && !race

package simtest

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pair is a connection between two hosts.
type pair struct {
	*network
	client, server   *endpoint
	dialed, accepted net.Conn
	// up is the link from the client to the server.
	up link
}

func connect(t *testing.T) pair {
	n := newNetwork()
	p := pair{network: n, client: n.attach(clientHost(0)), server: n.attach(nodeHost(0)), up: link{clientHost(0), nodeHost(0)}}
	var err error
	if p.dialed, err = p.client.DialContext(t.Context(), "tcp", addrOf(nodeHost(0))); err != nil {
		t.Fatal(err)
	}
	if p.accepted, err = p.server.Accept(); err != nil {
		t.Fatal(err)
	}
	return p
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

// expect reads for a minute, or until the connection ends.
func expect(t *testing.T, c net.Conn, want string, wantErr error) {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(c); string(got) != want || !errors.Is(err, wantErr) {
		t.Errorf("read %q, %v; want %q, %v", got, err, want, wantErr)
	}
}

func TestNetwork_SlowLinkKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		p.slow(p.server.host, time.Second)
		for _, letter := range "abcdefgh" {
			send(t, p.dialed, string(letter))
		}
		p.dialed.Close()
		expect(t, p.accepted, "abcdefgh", nil)
	})
}

func TestNetwork_CutHoldsBackOneDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		restore := p.cut(p.up)
		send(t, p.dialed, "up")
		send(t, p.accepted, "down")
		expect(t, p.dialed, "down", os.ErrDeadlineExceeded)
		expect(t, p.accepted, "", os.ErrDeadlineExceeded)
		time.AfterFunc(time.Second, restore)
		expect(t, p.accepted, "up", os.ErrDeadlineExceeded)
	})
}

func TestNetwork_ResetDropsBytesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		send(t, p.dialed, "lost")
		p.reset(p.up)
		expect(t, p.accepted, "", syscall.ECONNRESET)
		expect(t, p.dialed, "", syscall.ECONNRESET)
	})
}

func TestNetwork_KilledProcessIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		send(t, p.accepted, "before")
		p.server.kill()
		if _, err := io.WriteString(p.accepted, "after"); err == nil {
			t.Error("a killed process can write")
		}
		expect(t, p.dialed, "before", syscall.ECONNRESET)
		if _, err := p.client.DialContext(t.Context(), "tcp", addrOf(p.server.host)); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial to a killed process: %v", err)
		}
		if _, err := p.server.DialContext(t.Context(), "tcp", addrOf(p.client.host)); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial from a killed process: %v", err)
		}
	})
}
