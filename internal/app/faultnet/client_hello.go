package faultnet

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"time"
)

// Nodes use TLS with each other. The ClientHello is plaintext: it requests nodeProtocol through
// ALPN and names the dialer through SNI.
const (
	tlsRecord       = 0x16
	recordHeader    = 5
	maxRecordLength = 1 << 14
	nodeProtocol    = "holdfast"
)

// identifyTimeout bounds the wait for the first bytes of a connection.
const identifyTimeout = 10 * time.Second

// identify determines the dialer from the first bytes of a connection, and returns the bytes that
// it consumed. Anything that is not a node is a client.
func identify(conn net.Conn) (from string, first []byte, err error) {
	conn.SetReadDeadline(time.Now().Add(identifyTimeout))
	defer conn.SetReadDeadline(time.Time{})
	var read bytes.Buffer
	if _, err := io.CopyN(&read, conn, 1); err != nil {
		return "", nil, err
	}
	if read.Bytes()[0] != tlsRecord {
		return Clients, read.Bytes(), nil
	}
	if _, err := io.CopyN(&read, conn, recordHeader-1); err != nil {
		return "", nil, err
	}
	n := int64(binary.BigEndian.Uint16(read.Bytes()[3:]))
	if n > maxRecordLength {
		return "", nil, errors.New("TLS record too large")
	}
	if _, err := io.CopyN(&read, conn, n); err != nil {
		return "", nil, err
	}
	from = Clients
	seen := errors.New("seen")
	// Let crypto/tls parse the ClientHello, and abort before it responds.
	err = tls.Server(oneWay{bytes.NewReader(read.Bytes())}, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, nodeProtocol) {
			from = hello.ServerName
		}
		return nil, seen
	}}).Handshake()
	if !errors.Is(err, seen) {
		return "", nil, err
	}
	return from, read.Bytes(), nil
}

// oneWay is a read-only connection that discards writes.
type oneWay struct{ *bytes.Reader }

func (oneWay) Write(p []byte) (int, error)      { return len(p), nil }
func (oneWay) Close() error                     { return nil }
func (oneWay) LocalAddr() net.Addr              { return nil }
func (oneWay) RemoteAddr() net.Addr             { return nil }
func (oneWay) SetDeadline(time.Time) error      { return nil }
func (oneWay) SetReadDeadline(time.Time) error  { return nil }
func (oneWay) SetWriteDeadline(time.Time) error { return nil }
