package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
)

func TestListener(t *testing.T) {
	slowtest.Mark(t)
	t.Run("HTTP2PrefaceGoesToPublicWithEveryByte", func(t *testing.T) {
		node := newTestNode(t, "n1", nil)
		waiting := acceptOne(t, node.Public())
		client := dialTCP(t, node.address())
		mustWrite(t, client, "PRI * HTTP/2.0")
		server := mustAccept(t, waiting)
		mustRead(t, server, "PRI * HTTP/2.0")
		mustWrite(t, server, "answer")
		mustRead(t, client, "answer")
	})
	t.Run("NodePrefaceGoesToItsPurpose", func(t *testing.T) {
		n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
		for _, purpose := range []Purpose{PurposeRaft, PurposeNode} {
			dialed, arrived := mustConnect(t, n1, n2, purpose)
			mustWrite(t, dialed, "to n2")
			mustRead(t, arrived, "to n2")
			mustWrite(t, arrived, "to n1")
			mustRead(t, dialed, "to n1")
		}
	})
	t.Run("AnyOtherFirstByteIsCut", func(t *testing.T) {
		node := newTestNode(t, "n1", nil)
		client := dialTCP(t, node.address())
		mustWrite(t, client, "help\r\n")
		mustBeCut(t, client)
		node.log.await(t, "unknown protocol, or plaintext gRPC", "first_byte=0x68")
	})
	t.Run("HTTPIsToldOfItsPort", func(t *testing.T) {
		node := newTestNode(t, "n1", nil)
		for _, ask := range []func(url string) (*http.Response, error){http.Get, func(url string) (*http.Response, error) {
			return http.Post(url, "application/json", strings.NewReader("{}"))
		}} {
			answer, err := ask("http://" + node.address() + "/api/v1/processes")
			if err != nil {
				t.Fatal(err)
			}
			text, err := io.ReadAll(answer.Body)
			answer.Body.Close()
			if err != nil || answer.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), "--http-addr") {
				t.Errorf("%s: %q, %v", answer.Status, text, err)
			}
		}
	})
	t.Run("AClientWithTLSIsToldWhy", func(t *testing.T) {
		node := newTestNode(t, "n1", nil)
		client := tls.Client(dialTCP(t, node.address()), &tls.Config{NextProtos: []string{"h2"}, InsecureSkipVerify: true})
		if err := client.Handshake(); err == nil {
			t.Error("a node without certificates did TLS")
		}
		node.log.await(t, "level=WARN", "this node has no certificates")
	})
	sockettest.RunSimulated(t, "SlowPeersDoNotBlockOthersAndAreCutAtTheDeadline", func(t *testing.T) {
		node := newTestNode(t, "n1", func(c *Config) { c.HandshakeTimeout = 2 * time.Second })
		begin := time.Now()
		var slow []net.Conn
		for i := range 30 {
			conn := dialTCP(t, node.address())
			slow = append(slow, conn)
			if i%2 == 1 {
				mustWrite(t, conn, "\x16\x03\x01")
			}
		}
		waiting := acceptOne(t, node.Public())
		mustWrite(t, dialTCP(t, node.address()), "PR")
		mustAccept(t, waiting)
		if took := time.Since(begin); took >= 2*time.Second {
			t.Fatalf("a good connection waited %s behind slow ones", took)
		}
		for _, conn := range slow {
			mustBeCut(t, conn)
		}
	})
	t.Run("TheOldestHandshakeIsCutWhenThereIsOneTooMany", func(t *testing.T) {
		node := newTestNode(t, "n1", func(c *Config) { c.MaxHandshakes = 2; c.HandshakeTimeout = time.Hour })
		oldest, other := dialTCP(t, node.address()), dialTCP(t, node.address())
		waiting := acceptOne(t, node.Public())
		newcomer := dialTCP(t, node.address())
		mustBeCut(t, oldest)
		mustWrite(t, newcomer, "PR")
		mustAccept(t, waiting)
		waiting = acceptOne(t, node.Public())
		mustWrite(t, other, "PR")
		mustAccept(t, waiting)
	})
	sockettest.RunSimulated(t, "ClientsOverTheLimitAreCutAndNodesAreNot", func(t *testing.T) {
		n1 := newTestNode(t, "n1", func(c *Config) { c.Limits.Connections = 4 })
		client := func() (dialed, arrived net.Conn) {
			waiting := acceptOne(t, n1.Public())
			dialed = dialTCP(t, n1.address())
			mustWrite(t, dialed, "PR")
			return dialed, mustAccept(t, waiting)
		}
		idle, _ := client()
		_, second := client()
		refused := dialTCP(t, n1.address())
		mustWrite(t, refused, "PR")
		mustBeCut(t, refused)
		n1.log.await(t, "rejected client connection", "per-caller limit")
		mustConnect(t, newTestNode(t, "n2", nil), n1, PurposeRaft)
		second.Close()
		client()
		// Now one that has no call for a while makes room.
		<-time.After(minIdle + 10*time.Millisecond)
		client()
		mustBeCut(t, idle)
	})
	t.Run("ConnectionThatNobodyAcceptsIsCut", func(t *testing.T) {
		node := newTestNode(t, "n1", func(c *Config) { c.HandshakeTimeout = 200 * time.Millisecond })
		client := dialTCP(t, node.address())
		mustWrite(t, client, "PR")
		mustBeCut(t, client)
	})
	sockettest.RunSimulated(t, "AcceptedConnectionHasNoDeadline", func(t *testing.T) {
		const timeout = 150 * time.Millisecond
		short := func(c *Config) { c.HandshakeTimeout = timeout }
		n1, n2 := newTestNode(t, "n1", short), newTestNode(t, "n2", short)
		waiting := acceptOne(t, n2.Public())
		client := dialTCP(t, n2.address())
		mustWrite(t, client, "PR")
		public := mustAccept(t, waiting)
		dialed, arrived := mustConnect(t, n1, n2, PurposeRaft)
		// Deadlines are about time, so this test has to let some pass.
		<-time.After(2 * timeout)
		for _, conn := range []net.Conn{public, dialed, arrived} {
			mustWrite(t, conn, "late")
		}
		mustRead(t, client, "late")
		mustRead(t, arrived, "late")
		mustRead(t, dialed, "late")
	})
}

func TestListenerClose(t *testing.T) {
	t.Run("CutsEveryConnectionAndUnblocksEveryAccept", func(t *testing.T) {
		// No deadline may do the work of Close.
		never := func(c *Config) { c.HandshakeTimeout = time.Hour }
		n1, n2 := newTestNode(t, "n1", never), newTestNode(t, "n2", never)
		silent := dialTCP(t, n2.address())
		halfway := dialTCP(t, n2.address())
		mustWrite(t, halfway, "\x16\x03")
		untaken := dialTCP(t, n2.address())
		mustWrite(t, untaken, "PR")
		toN2, fromN1 := mustConnect(t, n1, n2, PurposeRaft)
		fromN2, toN1 := mustConnect(t, n2, n1, PurposeNode)
		accepts := []<-chan accepted{
			acceptOne(t, n2.Node()),
			acceptOne(t, n2.RaftStream()),
		}
		closed := make(chan error, 1)
		go func() { closed <- n2.Close() }()
		select {
		case err := <-closed:
			if err != nil {
				t.Fatal(err)
			}
		case <-time.After(patience):
			t.Fatal("Close hangs")
		}
		for _, conn := range []net.Conn{silent, halfway, untaken, toN2, toN1} {
			mustBeCut(t, conn)
		}
		for _, conn := range []net.Conn{fromN1, fromN2} {
			if _, err := conn.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
				t.Errorf("a connection of the closed listener answered a write with %v", err)
			}
		}
		accepts = append(accepts, acceptOne(t, n2.Public()))
		for _, accept := range accepts {
			select {
			case a := <-accept:
				if !errors.Is(a.err, net.ErrClosed) {
					t.Errorf("Accept returned %v, want net.ErrClosed", a.err)
				}
			case <-time.After(patience):
				t.Fatal("Accept hangs after Close")
			}
		}
		if err := n2.Close(); err != nil {
			t.Errorf("second Close: %v", err)
		}
	})
	t.Run("EndsADialUnderWay", func(t *testing.T) {
		mute := sockettest.Listen(t)
		arrived := acceptOne(t, mute)
		node := newTestNode(t, "n1", func(c *Config) { c.HandshakeTimeout = time.Hour })
		failed := make(chan error, 1)
		go func() {
			_, err := node.dial(context.Background(), mute.Addr().String(), "n2", PurposeRaft)
			failed <- err
		}()
		mustAccept(t, arrived)
		node.Close()
		select {
		case err := <-failed:
			if err == nil {
				t.Fatal("a dial of a closed listener succeeded")
			}
		case <-time.After(patience):
			t.Fatal("the dial hangs after Close")
		}
	})
	t.Run("ClosingOnePartLeavesTheOthers", func(t *testing.T) {
		node := newTestNode(t, "n1", nil)
		node.Node().Close()
		waiting := acceptOne(t, node.Public())
		mustWrite(t, dialTCP(t, node.address()), "PR")
		mustAccept(t, waiting)
		other := newTestNode(t, "n2", nil)
		conn, err := other.dial(context.Background(), node.address(), "n1", PurposeNode)
		if err == nil {
			mustBeCut(t, conn)
		}
	})
}

// flakyListener fails a few times before it accepts.
type flakyListener struct {
	net.Listener
	failures int
}

func (f *flakyListener) Accept() (net.Conn, error) {
	if f.failures > 0 {
		f.failures--
		return nil, errors.New("too many open files")
	}
	return f.Listener.Accept()
}

func TestListenerSurvivesFailuresToAccept(t *testing.T) {
	node := newTestNodeOn(t, &flakyListener{Listener: sockettest.Listen(t), failures: 3}, "n1", nil)
	waiting := acceptOne(t, node.Public())
	mustWrite(t, dialTCP(t, node.address()), "PR")
	mustAccept(t, waiting)
	node.log.await(t, "too many open files")
}
