package cli

import (
	"net"
	"strconv"
	"strings"
	"testing"
)

func TestDevHTTPPort(t *testing.T) {
	for given, want := range map[int]string{0: "127.0.0.1:8401", 9000: "127.0.0.1:9001"} {
		f := devFlags{nodes: 2, basePort: 7400, httpPort: given}
		if err := f.check(given != 0); err != nil || f.httpAddr(1) != want {
			t.Errorf("--http-port %d gives the second node %s: %v", given, f.httpAddr(1), err)
		}
	}
	for _, port := range []string{"0", "65534", "7398", "7402"} {
		if got := newDesk(t).run("dev", "--http-port", port); got.code != exitUsage || !strings.Contains(got.stderr, "--http-port") {
			t.Errorf("--http-port %s: %+v", port, got)
		}
	}

	var ports [2]string
	var listeners [2]net.Listener
	for i := range listeners {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		listeners[i], ports[i] = l, strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	}
	listeners[0].Close()
	if got := newDesk(t).run("dev", "--nodes", "1", "--base-port", ports[0], "--http-port", ports[1]); !strings.Contains(got.stderr, "port "+ports[1]+" is in use") {
		t.Errorf("%+v", got)
	}
}
