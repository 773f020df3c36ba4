package transport

import (
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// The preface is the first message on a peer connection, sent inside TLS. The dialer states its
// identity, the connection's purpose and the node it expects. The acceptor responds before any
// other data flows. Both messages use this frame:
//
//	offset  size  field
//	0       4     magic: "HFND" from the dialer, "HFNA" from the acceptor
//	4       1     format version, 1
//	5       1     dialer: purpose (1 raft, 2 node rpc, 3 meet)
//	              acceptor: status (1 ok, 2 refused)
//	6       2     n, the length of the fields, big endian, at most maxFieldsBytes
//	8       n     five fields, each a length of 2 bytes, big endian, and UTF-8 text:
//	                cluster id of the sender, empty before one is known
//	                node id of the sender
//	                instance id of the sender
//	                the sender's proof that it belongs to its cluster
//	                dialer: the node id it wants; acceptor: why it refuses
//	8+n     4     CRC-32C of everything before, big endian
//
// The first five bytes are the same in every version, so that nodes can report a version mismatch.
// An acceptor that does not know the dialer's version responds in its own. Zero is never a valid
// version, purpose or status.
const (
	prefaceVersion byte = 1

	prefaceMagic = "HFND"
	answerMagic  = "HFNA"

	frameHeaderBytes = 8
	frameCRCBytes    = 4

	// The bounds of the fields are checked before anything is allocated.
	maxHelloFieldBytes = 256
	maxLastFieldBytes  = 1024
	maxFieldsBytes     = 4*(2+maxHelloFieldBytes) + 2 + maxLastFieldBytes
)

// Purpose identifies the protocol of a peer connection. The values are sent on the wire; zero is
// invalid.
type Purpose byte

// The purposes of a peer connection.
const (
	// PurposeRaft connections carry hashicorp/raft's own RPCs.
	PurposeRaft Purpose = 1
	// PurposeNode connections carry gRPC calls between nodes.
	PurposeNode Purpose = 2
	// PurposeMeet connections carry the peer handshake, one message each way. The nodes need not
	// belong to the same cluster; see [Listener.Meet].
	PurposeMeet Purpose = 3
)

// String returns the purpose's name.
func (p Purpose) String() string {
	switch p {
	case PurposeRaft:
		return "raft"
	case PurposeNode:
		return "node rpc"
	case PurposeMeet:
		return "meet"
	default:
		return fmt.Sprintf("purpose %d", byte(p))
	}
}

// The acceptor's status codes.
const (
	statusOK      byte = 1
	statusRefused byte = 2
)

// Hello is a node's claimed identity. It is not secret: a node must also prove it to be admitted.
type Hello struct {
	// ClusterID is empty until the node has joined a cluster.
	ClusterID string
	// NodeID is the node's ID in the cluster membership.
	NodeID string
	// InstanceID is random and stored in the data directory, so it changes if the node loses its
	// data.
	InstanceID string
}

// Identity provides this node's identity and what it knows of its peers. Methods are called
// concurrently during handshakes and must not block.
type Identity interface {
	// Self returns this node's current identity. The cluster ID may be set later.
	Self() Hello
	// Key returns this instance's private key. InstanceOf derives an instance ID from a public key.
	Key() ed25519.PrivateKey
	InstanceOf(key ed25519.PublicKey) string
	// Proof returns an authentication code for binding, which is unique to one side of one
	// connection. Only members of this node's cluster can compute it. It is empty if the node has
	// no cluster.
	Proof(binding []byte) string
	// Refuses returns an error if peer is a former member that must be rejected, because it was
	// removed or lost its data.
	Refuses(peer Hello) error
	// Addresses returns the known addresses of a node, most likely first.
	Addresses(nodeID string) []string
	// Reached records the address at which a member responded.
	Reached(nodeID, addr string)
	// Greeting returns the handshake message for peer, and Greeted records the one that peer sent.
	// Both sides call both. verified is set if the peer's identity is confirmed, because this node
	// dialed its address or it has a certificate.
	Greeting(peer Hello) []byte
	Greeted(peer Hello, verified bool, greeting []byte)
}

// ErrRefused is returned when either node rejects a peer connection during the preface exchange.
// The wrapping error says which node and why.
var ErrRefused error = refusedError("peer connection rejected")

// refusedError lets callers tell a rejection from an unreachable node without importing this
// package.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// Refused marks the error as a rejection: the peer is running, but one side does not accept the
// other.
func (refusedError) Refused() {}

// errMagic is returned when the bytes are not a preface at all, so a rejection would not be
// understood.
var errMagic = errors.New("not a holdfast node")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// frame is a preface or its response.
type frame struct {
	kind  byte // purpose or status
	hello Hello
	proof string
	last  string // expected node ID, or reason for the rejection
}

func (f frame) fields() [5]string {
	return [5]string{f.hello.ClusterID, f.hello.NodeID, f.hello.InstanceID, f.proof, f.last}
}

func fieldLimit(i int) int {
	if i == 4 {
		return maxLastFieldBytes
	}
	return maxHelloFieldBytes
}

// encode returns the bytes of a frame, or an error when a field is too long.
func (f frame) encode(magic string) ([]byte, error) {
	out := make([]byte, 0, frameHeaderBytes+maxFieldsBytes+frameCRCBytes)
	out = append(out, magic...)
	out = append(out, prefaceVersion, f.kind, 0, 0)
	for i, field := range f.fields() {
		if len(field) > fieldLimit(i) {
			return nil, fmt.Errorf("field %d of the preface has %d bytes, the limit is %d", i+1, len(field), fieldLimit(i))
		}
		out = binary.BigEndian.AppendUint16(out, uint16(len(field)))
		out = append(out, field...)
	}
	binary.BigEndian.PutUint16(out[6:], uint16(len(out)-frameHeaderBytes))
	return appendCRC(out), nil
}

func appendCRC(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readFrame reads exactly one frame, never a byte that follows it, and never
// allocates more than the largest valid one needs.
func readFrame(r io.Reader, magic string) (frame, error) {
	header := make([]byte, frameHeaderBytes)
	if _, err := io.ReadFull(r, header); err != nil {
		return frame{}, err
	}
	if string(header[:4]) != magic {
		return frame{}, errMagic
	}
	if header[4] != prefaceVersion {
		return frame{}, fmt.Errorf("this node uses preface version %d, the peer uses version %d: run adjacent releases of holdfast", prefaceVersion, header[4])
	}
	n := int(binary.BigEndian.Uint16(header[6:]))
	if n > maxFieldsBytes {
		return frame{}, fmt.Errorf("preface fields have %d bytes, the limit is %d", n, maxFieldsBytes)
	}
	rest := make([]byte, n+frameCRCBytes)
	if _, err := io.ReadFull(r, rest); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return frame{}, err
	}
	sum := crc32.Update(crc32.Checksum(header, castagnoli), castagnoli, rest[:n])
	if sum != binary.BigEndian.Uint32(rest[n:]) {
		return frame{}, errors.New("corrupt preface: checksum mismatch")
	}
	fields, err := splitFields(rest[:n])
	if err != nil {
		return frame{}, err
	}
	return frame{
		kind:  header[5],
		hello: Hello{ClusterID: fields[0], NodeID: fields[1], InstanceID: fields[2]},
		proof: fields[3],
		last:  fields[4],
	}, nil
}

func splitFields(body []byte) ([5]string, error) {
	var fields [5]string
	for i := range fields {
		if len(body) < 2 {
			return fields, fmt.Errorf("preface truncated in the length of field %d", i+1)
		}
		n := int(binary.BigEndian.Uint16(body))
		body = body[2:]
		if n > fieldLimit(i) {
			return fields, fmt.Errorf("field %d of the preface has %d bytes, the limit is %d", i+1, n, fieldLimit(i))
		}
		if n > len(body) {
			return fields, fmt.Errorf("preface truncated in field %d", i+1)
		}
		fields[i] = string(body[:n])
		if !utf8.ValidString(fields[i]) {
			return fields, fmt.Errorf("field %d of the preface is not UTF-8", i+1)
		}
		body = body[n:]
	}
	if len(body) != 0 {
		return fields, fmt.Errorf("%d bytes after the last field of the preface", len(body))
	}
	return fields, nil
}

// checkPreface validates a preface on the acceptor's side.
func checkPreface(self Hello, f frame) error {
	if p := Purpose(f.kind); p < PurposeRaft || p > PurposeMeet {
		return fmt.Errorf("node %q supports raft, node rpc and meet connections, but not %s", self.NodeID, p)
	}
	if f.last != self.NodeID {
		return fmt.Errorf("this is node %q, not %q: the address of %q in --peers or in the membership points to %q",
			self.NodeID, f.last, f.last, self.NodeID)
	}
	return checkHello(self, f.hello, Purpose(f.kind))
}

// checkAnswer validates the response on the dialer's side.
func checkAnswer(self Hello, f frame, wanted string, purpose Purpose) error {
	switch f.kind {
	case statusOK:
	case statusRefused:
		return fmt.Errorf("node %q reported: %s", f.hello.NodeID, f.last)
	default:
		return fmt.Errorf("node %q responded with unknown status %d", f.hello.NodeID, f.kind)
	}
	if f.hello.NodeID != wanted {
		return fmt.Errorf("expected node %q but reached %q: fix --peers or the membership", wanted, f.hello.NodeID)
	}
	return checkHello(self, f.hello, purpose)
}

// errNoCluster is expected during startup and bootstrap.
var errNoCluster = errors.New("has not loaded its data directory yet, or is waiting to join a cluster")

// checkHello checks that the peer identified itself and, except for a peer handshake, that both
// nodes belong to the same cluster.
func checkHello(self, peer Hello, purpose Purpose) error {
	switch {
	case peer.NodeID == "" || peer.InstanceID == "":
		return errors.New("peer sent no node ID or instance ID")
	case purpose == PurposeMeet:
		return nil
	case self.ClusterID == "":
		return fmt.Errorf("node %q %w", self.NodeID, errNoCluster)
	case peer.ClusterID == "":
		return fmt.Errorf("node %q %w", peer.NodeID, errNoCluster)
	case self.ClusterID != peer.ClusterID:
		return fmt.Errorf("cluster ID mismatch: node %q belongs to cluster %q and node %q to cluster %q; two clusters share an address in --peers: fix it, or add the node that moved under a new ID with an empty data directory",
			self.NodeID, self.ClusterID, peer.NodeID, peer.ClusterID)
	}
	return nil
}

// refusal builds a rejection frame, truncating the reason to fit.
func refusal(self Hello, reason error) frame {
	text := rules.CutText(strings.ToValidUTF8(reason.Error(), "?"), maxLastFieldBytes)
	return frame{kind: statusRefused, hello: self, last: text}
}
