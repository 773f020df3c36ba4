package pgtest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// Pooled starts a PgBouncer in transaction mode, which stops when t ends, and returns a URL of the
// server rewritten to go through it. It calls [prereqtest.Missing] if there is no binary, so give it
// a subtest of its own.
func (s *Server) Pooled(t testing.TB, url string) string {
	t.Helper()
	binary := prereqtest.Binary(t, "pgbouncer")
	addr := nodetest.FreeAddrs(t, 1)[0]
	host, port, _ := net.SplitHostPort(addr)
	serverHost, serverPort, _ := net.SplitHostPort(s.addr)
	config := fmt.Appendf(nil, `[databases]
* = host=%s port=%s user=test
[pgbouncer]
listen_addr = %s
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = transaction
`, serverHost, serverPort, host, port)
	path := filepath.Join(s.dir, "pgbouncer.ini")
	if err := os.WriteFile(path, config, 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := s.command(binary, path)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	url = strings.Replace(url, s.addr, addr, 1)
	nodetest.Eventually(t, "PgBouncer accepts connections", s.Open(url).Ping)
	return url
}
