package client

import (
	"bytes"
	"log"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
)

// TestFallingBackToDevIsSaidOnce is not parallel, and makes no call. examples has the
// same with a whole program and a node.
func TestFallingBackToDevIsSaidOnce(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	devAddrs = listener.Addr().String()
	defer func() { devAddrs = DefaultAddrs }()
	var standard, own bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&standard) // where slog.Default writes
	for _, c := range []struct {
		name, variable string
		addrs          []string
		options        []Option
		standard, own  int
	}{
		{name: "by the default logger", standard: 1},
		{name: "by the logger of the client", options: []Option{WithLogger(slog.New(slog.NewTextHandler(&own, nil)))}, own: 1},
		{name: "not with a nil logger", options: []Option{WithLogger(nil)}},
		{name: "not with the variable", variable: devAddrs},
		{name: "not with addresses", addrs: []string{devAddrs}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("HOLDFAST_ADDRS", c.variable)
			standard.Reset()
			own.Reset()
			devWarning = sync.Once{}
			for range 2 {
				client, err := Dial(c.addrs, c.options...)
				if err != nil {
					t.Fatal(err)
				}
				client.Close()
			}
			if strings.Count(standard.String(), "WARN") != c.standard || strings.Count(own.String(), "WARN") != c.own {
				t.Errorf("the default logger has %q, and the client's %q", &standard, &own)
			}
		})
	}
}
