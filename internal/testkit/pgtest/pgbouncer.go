//go:build unix

package pgtest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// Pooled starts a PgBouncer in transaction mode, which stops when the test ends, and returns a URL of
// the server rewritten to go through it. It calls [prereqtest.Missing] if there is no binary.
func (s *Server) Pooled(url string) string {
	s.t.Helper()
	binary, err := exec.LookPath("pgbouncer")
	if err != nil {
		binary, err = exec.LookPath("/usr/sbin/pgbouncer")
	}
	if err != nil {
		prereqtest.Missing(s.t, "this test needs PgBouncer: put pgbouncer in PATH")
	}
	addr := nodetest.FreeAddrs(s.t, 1)[0]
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
		s.t.Fatal(err)
	}
	cmd := s.command(binary, path)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	url = strings.Replace(url, s.addr, addr, 1)
	nodetest.Eventually(s.t, "PgBouncer accepts connections", s.Open(url).Ping)
	return url
}
