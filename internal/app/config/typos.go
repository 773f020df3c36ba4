package config

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// Warnings returns the IDs and addresses that look mistyped, for a node that already has data. Such
// a node has run with them and is bound to its ID, so it must still start. For a new node,
// [Settings.Resolve] rejects them instead.
func (s *Settings) Warnings() []*Error {
	if !s.hasData() {
		return nil
	}
	return s.typos()
}

// hasData also returns true if the directory cannot be read, as when another user checks the file.
func (s *Settings) hasData() bool {
	entries, err := os.ReadDir(s.config.DataDir)
	return os.IsPermission(err) || slices.ContainsFunc(entries, func(entry fs.DirEntry) bool { return entry.Name() != "lost+found" })
}

func (s *Settings) typos() (found []*Error) {
	add := func(flag, value, reason string) {
		if reason != "" {
			found = append(found, Invalid(flag, "%s %q: %s", flag, value, reason))
		}
	}
	reason, _ := userinput.Typo(s.config.ID)
	add("--id", s.config.ID, reason)
	add("--addr", s.config.Addr, addressTypo(s.config.Addr))
	add("--http-addr", s.config.HTTPAddr, addressTypo(s.config.HTTPAddr))
	add("--advertise-addr", s.advertise, addressTypo(s.advertise))
	if _, err := rules.Address(s.advertise); s.advertise != "" && err != nil {
		found = append(found, Invalid("--advertise-addr", "--advertise-addr %v", err))
	}
	peers, _ := node.ParsePeers(s.peers) // Resolve reports the error
	seen := make(map[string]string)
	for _, peer := range peers {
		reason, _ := userinput.Typo(peer.ID)
		add("--peers", peer.ID, reason)
		add("--peers", peer.Addr, addressTypo(peer.Addr))
		addr := strings.ToLower(peer.Addr)
		if other, taken := seen[addr]; taken {
			add("--peers", peer.Addr, fmt.Sprintf("%s has the same address, because host names are case-insensitive", other))
		}
		seen[addr] = peer.ID
	}
	return found
}

// addressTypo explains why an address that has the form host:port cannot work, or returns "".
func addressTypo(text string) string {
	if reason, _ := userinput.Typo(strings.TrimSpace(text)); reason != "" {
		return reason
	}
	addr, err := rules.Address(text)
	if err != nil {
		return ""
	}
	host, port, _ := net.SplitHostPort(addr)
	if _, err := net.LookupPort("tcp", port); err != nil {
		return fmt.Sprintf("the port %q is neither a number up to 65535 nor a service name", port)
	}
	// Some resolvers read 010.0.0.1 as 8.0.0.1.
	if strings.Contains(host, ".") && strings.Trim(host, "0123456789.") == "" && net.ParseIP(host) == nil {
		return "an IPv4 address is four numbers up to 255, without leading zeros"
	}
	return ""
}
