package client

import (
	"log/slog"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

func TestTheVariablesThatAlwaysApplyAreLoggedByName(t *testing.T) {
	t.Setenv("HOLDFAST_MACHINE", "secret")
	var log strings.Builder
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	mustDial(t, []string{listener.Addr().String()}, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	if !strings.Contains(log.String(), "HOLDFAST_MACHINE") || strings.Contains(log.String(), "secret") {
		t.Errorf("the log is: %s", &log)
	}
}

// The package documentation promises that this build tag keeps http.DefaultServeMux empty.
func TestABuildTagAvoidsPackagesThatRegisterHandlers(t *testing.T) {
	slowtest.Mark(t)
	output, err := exec.Command("go", "list", "-deps", "-tags", "grpcnotrace", ".", "../work").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"golang.org/x/net/trace", "expvar", "net/http/pprof"} {
		if slices.Contains(strings.Fields(string(output)), name) {
			t.Errorf("the libraries link %s", name)
		}
	}
}
