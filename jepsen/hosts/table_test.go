package hosts

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

func TestTable_NameFollowsTheNode(t *testing.T) {
	if reason := Cannot(); reason != "" {
		prereqtest.Missing(t, reason)
	}
	dir := t.TempDir()
	UseResolver(dir)
	table, err := NewTable(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	addr, err := table.Add("n1", node.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	reach := func() string {
		t.Helper()
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if response, err := io.ReadAll(conn); len(response) == 0 {
			t.Fatalf("no response through %s: %v", conn.RemoteAddr(), err)
		}
		return conn.RemoteAddr().String()
	}

	before := reach()
	table.Refuse("n1")
	if _, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial of the former address: %v", err)
	}
	if err := table.Assign("n1"); err != nil {
		t.Fatal(err)
	}
	if after := reach(); after == before {
		t.Errorf("the name still resolves to %s", before)
	}
}
