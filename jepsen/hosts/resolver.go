package hosts

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/net/dns/dnsmessage"
)

// domain is the suffix of all host names. RFC 2606 reserves its top-level domain for tests.
const domain = ".holdfast.test"

// DirVariable is the environment variable that tells [NodePackage] the directory of the [Table].
const DirVariable = "JEPSEN_HOSTS"

// NodePackage is the main package of a node that can resolve the host names.
const NodePackage = "github.com/holdfast-registry/holdfast/jepsen/hosts/holdfast"

var (
	// tableDir has one file for each host name, which contains its IP address.
	tableDir        atomic.Value
	installResolver sync.Once
)

// UseResolver makes this process resolve names from the [Table] in dir instead of DNS. The first
// call must precede the first connection. Later calls only change the directory.
func UseResolver(dir string) {
	tableDir.Store(dir)
	installResolver.Do(func() {
		net.DefaultResolver.PreferGo = true
		net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) {
			resolverEnd, serverEnd := net.Pipe()
			go serveQuery(serverEnd)
			return resolverEnd, nil
		}
		// gRPC would send the names to the machine's HTTP proxy, if there is one.
		os.Setenv("NO_PROXY", domain+","+cmp.Or(os.Getenv("NO_PROXY"), os.Getenv("no_proxy")))
	})
}

// serveQuery responds to one query in the framing of DNS over TCP. After an error it closes the
// connection, which fails the lookup.
func serveQuery(conn net.Conn) {
	defer conn.Close()
	var size uint16
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return
	}
	packed := make([]byte, size)
	if _, err := io.ReadFull(conn, packed); err != nil {
		return
	}
	var query dnsmessage.Message
	if err := query.Unpack(packed); err != nil || len(query.Questions) != 1 {
		return
	}
	packed, err := respond(query).Pack()
	if err != nil {
		return
	}
	frame := binary.BigEndian.AppendUint16(nil, uint16(len(packed)))
	_, _ = conn.Write(append(frame, packed...))
}

// respond returns the response to a query with one question.
func respond(query dnsmessage.Message) *dnsmessage.Message {
	question := query.Questions[0]
	response := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true},
		Questions: query.Questions,
	}
	ip, err := lookUp(strings.TrimSuffix(question.Name.String(), "."))
	switch {
	case err != nil:
		response.RCode = dnsmessage.RCodeNameError
	case question.Type == dnsmessage.TypeA:
		response.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
			Body:   &dnsmessage.AResource{A: ip.As4()},
		}}
	}
	return response
}

func lookUp(name string) (netip.Addr, error) {
	text, err := os.ReadFile(filepath.Join(tableDir.Load().(string), name))
	if err != nil {
		return netip.Addr{}, err
	}
	return netip.ParseAddr(string(text))
}

// publish sets the IP address of a name. The rename keeps lookups from reading a partial file.
func publish(dir, name string, ip netip.Addr) error {
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path+".new", []byte(ip.String()), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
