package cli

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/nodecmd"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
)

func TestDev_HTTPPort(t *testing.T) {
	for _, port := range []string{"0", "65534", "7398", "7402"} {
		if got := newDesk(t).run("dev", "--http-port", port); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "--http-port") {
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

func TestDev_ConfiguresItsNodes(t *testing.T) {
	port, err := localcluster.FreePorts(1, httpPortOffset, httpPortOffset+1)
	if err != nil {
		t.Fatal(err)
	}
	d, dir := newDesk(t), t.TempDir()
	var configs []node.Config
	d.startNode = func(ctx context.Context, config node.Config) (nodecmd.RunningNode, error) {
		if configs = append(configs, config); len(configs) == 2 {
			return nil, errors.New("enough")
		}
		return startNode(ctx, config)
	}
	d.run("dev", "--nodes", "2", "--base-port", strconv.Itoa(port), "--data-dir", dir, "--stream-origins", "http://localhost:3000/")
	if len(configs) != 2 {
		t.Fatalf("%d nodes were started", len(configs))
	}
	for _, config := range configs {
		if config.ValueStore != filepath.Join(dir, "values") || config.Limits.LogMaxAge == 0 || !slices.Equal(config.StreamOrigins, []string{"http://localhost:3000"}) {
			t.Errorf("node %s has %+v", config.ID, config)
		}
		if config.CountFromOne {
			t.Errorf("node %s would repeat the idempotency keys of an earlier cluster", config.ID)
		}
	}
}

func TestDev_TimeSkippingNeedsNewDataThatStaysInPlace(t *testing.T) {
	if got := newDesk(t).run("dev", "--time-skipping", "--nodes", "3"); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "runs one node") {
		t.Errorf("%+v", got)
	}
	start := func(dir string, timeSkipping bool) (*node.Node, error) {
		return node.Start(t.Context(), node.Config{ID: "n1", DataDir: dir, Addr: "127.0.0.1:0", Advertise: "127.0.0.1:0", TimeSkipping: timeSkipping})
	}
	skipping, ordinary := t.TempDir(), t.TempDir()
	n, err := start(skipping, true)
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{n.SaveBackup(t.Context(), nil), n.AddMember(t.Context(), "n2", "127.0.0.1:0", false)} {
		if err == nil || !strings.Contains(err.Error(), "a cluster that skips time") {
			t.Errorf("got %v, want the state to stay on its node", err)
		}
	}
	err = n.Close(t.Context())
	if err == nil {
		n, err = start(ordinary, false)
	}
	if err != nil || n.Close(t.Context()) != nil {
		t.Fatal(err)
	}

	if _, err := start(ordinary, true); err == nil || !strings.Contains(err.Error(), "only a new cluster can skip time") {
		t.Errorf("time skipping with old data: %v", err)
	}
	for _, timeSkipping := range []bool{false, true} {
		if _, err := start(skipping, timeSkipping); err == nil || !strings.Contains(err.Error(), "is from `holdfast dev --time-skipping`") {
			t.Errorf("a restart with time skipping %v: %v", timeSkipping, err)
		}
	}
}
