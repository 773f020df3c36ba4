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
	first = make([]byte, 1, recordHeader)
	if _, err := io.ReadFull(conn, first); err != nil {
		return "", nil, err
	}
	if first[0] != tlsRecord {
		return Clients, first, nil
	}
	if first, err = readMore(conn, first, recordHeader); err != nil {
		return "", nil, err
	}
	n := int(binary.BigEndian.Uint16(first[3:]))
	if n > maxRecordLength {
		return "", nil, errors.New("TLS record too large")
	}
	if first, err = readMore(conn, first, recordHeader+n); err != nil {
		return "", nil, err
	}
	from = Clients
	seen := errors.New("seen")
	// Let crypto/tls parse the ClientHello, and abort before it responds.
	err = tls.Server(oneWay{bytes.NewReader(first)}, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, nodeProtocol) {
			from = hello.ServerName
		}
		return nil, seen
	}}).Handshake()
	if !errors.Is(err, seen) {
		return "", nil, err
	}
	return from, first, nil
}

// readMore extends have to want bytes.
func readMore(conn net.Conn, have []byte, want int) ([]byte, error) {
	all := make([]byte, want)
	copy(all, have)
	_, err := io.ReadFull(conn, all[len(have):])
	return all, err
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
