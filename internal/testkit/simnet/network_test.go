//go:build slow && !race

package simnet

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pair is a connection between two hosts.
type pair struct {
	*Network
	client, server   *Endpoint
	dialed, accepted net.Conn
	// up is the link from the client to the server.
	up Link
}

func connect(t *testing.T) pair {
	n := New()
	client, server := netip.MustParseAddr("127.0.2.1"), netip.MustParseAddr("127.0.1.1")
	p := pair{Network: n, client: n.Attach(client), server: n.Attach(server), up: Link{client, server}}
	var err error
	if p.dialed, err = p.client.DialContext(t.Context(), "tcp", p.server.Addr().String()); err != nil {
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
		p.Slow(p.server.host, time.Second)
		for _, letter := range "abcdefgh" {
			send(t, p.dialed, string(letter))
		}
		p.dialed.Close()
		expect(t, p.accepted, "abcdefgh", nil)
	})
}

func TestNetwork_DistanceDelaysWritesAndDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const distance = 80 * time.Millisecond
		p := connect(t)
		p.Distance = func(Link) time.Duration { return distance }
		began := time.Now()
		p.dialed.Close()
		expect(t, p.accepted, "", nil)
		if took := time.Since(began); took < distance || took > distance+MaxLatency {
			t.Errorf("one way took %v", took)
		}
		began = time.Now()
		if _, err := p.client.DialContext(t.Context(), "tcp", p.server.Addr().String()); err != nil || time.Since(began) < 2*distance {
			t.Errorf("a dial took %v: %v", time.Since(began), err)
		}
	})
}

func TestNetwork_CutHoldsBackOneDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		restore := p.Cut(p.up)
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
		p.Reset(p.up)
		expect(t, p.accepted, "", syscall.ECONNRESET)
		expect(t, p.dialed, "", syscall.ECONNRESET)
	})
}

func TestNetwork_KilledProcessIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		send(t, p.accepted, "before")
		p.server.Kill()
		if _, err := io.WriteString(p.accepted, "after"); err == nil {
			t.Error("a killed process can write")
		}
		expect(t, p.dialed, "before", syscall.ECONNRESET)
		if _, err := p.client.DialContext(t.Context(), "tcp", p.server.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial to a killed process: %v", err)
		}
		if _, err := p.server.DialContext(t.Context(), "tcp", p.client.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial from a killed process: %v", err)
		}
	})
}

func TestNetwork_RefusedLinkBreaksAndRejects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t)
		time.Sleep(time.Second)
		if up, down := p.ConnectedFor(p.up), p.ConnectedFor(p.up.Reversed()); up != time.Second || down != 0 {
			t.Errorf("the link has been connected for %v, and its reverse for %v", up, down)
		}
		restore := p.Refuse(p.up)
		expect(t, p.accepted, "", syscall.ECONNRESET)
		if _, err := p.client.DialContext(t.Context(), "tcp", p.server.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial over a refused link: %v", err)
		}
		if age := p.ConnectedFor(p.up); age != 0 {
			t.Errorf("a refused link has been connected for %v", age)
		}
		restore()
		if _, err := p.client.DialContext(t.Context(), "tcp", p.server.Addr().String()); err != nil {
			t.Errorf("dial over a restored link: %v", err)
		}
	})
}
