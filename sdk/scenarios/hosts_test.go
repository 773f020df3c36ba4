//go:build unix && slow

package scenarios

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// hosts is a directory with a file for each name, which holds the name's IP address.
type hosts string

func (h hosts) set(t *testing.T, name, ip string) {
	// The rename keeps a client from reading an empty file.
	path := filepath.Join(string(h), name)
	check(t, os.WriteFile(path+".new", []byte(ip), 0o600))
	check(t, os.Rename(path+".new", path))
}

// settings make a client of any language resolve the names.
func (h hosts) settings(t *testing.T) []string {
	hook, err := filepath.Abs("testdata/hosts.cjs")
	check(t, err)
	return []string{
		"SCENARIO_HOSTS=" + string(h),
		`NODE_OPTIONS=--require "` + hook + `"`,
		"RES_OPTIONS=attempts:0", // if a lookup bypasses a hook, glibc fails it without sending a query
	}
}

// resolveTestNames lets this process respond to its own DNS queries, if it has SCENARIO_HOSTS.
func resolveTestNames() {
	h := hosts(os.Getenv("SCENARIO_HOSTS"))
	if h == "" {
		return
	}
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) {
		resolver, server := net.Pipe()
		go h.serveQuery(server)
		return resolver, nil
	}
}

// serveQuery responds to one query of DNS over TCP. After an error, the resolver sees conn close.
func (h hosts) serveQuery(conn net.Conn) {
	defer conn.Close()
	var size uint16
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return
	}
	query := make([]byte, size)
	if _, err := io.ReadFull(conn, query); err != nil {
		return
	}
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return
	}
	m.Response = true
	m.Authoritative = true
	m.RCode, m.Answers = h.lookUp(m.Questions[0])
	packed, err := m.Pack()
	if err != nil {
		return
	}
	prefix := binary.BigEndian.AppendUint16(nil, uint16(len(packed)))
	_, _ = conn.Write(append(prefix, packed...))
}

func (h hosts) lookUp(question dnsmessage.Question) (dnsmessage.RCode, []dnsmessage.Resource) {
	name := strings.TrimSuffix(question.Name.String(), ".")
	ip, err := os.ReadFile(filepath.Join(string(h), name))
	if err != nil {
		return dnsmessage.RCodeNameError, nil
	}
	if question.Type != dnsmessage.TypeA {
		return dnsmessage.RCodeSuccess, nil
	}
	return dnsmessage.RCodeSuccess, []dnsmessage.Resource{{
		Header: dnsmessage.ResourceHeader{Name: question.Name, Class: question.Class},
		Body:   &dnsmessage.AResource{A: netip.MustParseAddr(string(ip)).As4()},
	}}
}
