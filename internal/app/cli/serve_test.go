package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/nodecmd"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// serveEnv is a complete configuration of a node in variables.
func serveEnv() map[string]string {
	return map[string]string{
		"HOLDFAST_ID":       "n1",
		"HOLDFAST_DATA_DIR": "unused",
		"HOLDFAST_ADDR":     "127.0.0.1:7501",
		"HOLDFAST_PEERS":    "n1=127.0.0.1:7501",
	}
}

// TestServe_Flags looks at configurations that no node is started with.
func TestServe_Flags(t *testing.T) {
	for _, test := range []struct {
		name string
		env  map[string]string
		args string
		says string
	}{
		{"without its flags serve names them", nil, "--id n1", "data-dir"},
		{"a public address is refused", map[string]string{"HOLDFAST_ADDR": "0.0.0.0:7501"}, "", "--insecure"},
		{"an address without a host is public", map[string]string{"HOLDFAST_ADDR": ":7501"}, "", "without TLS"},
		{"a name is public", map[string]string{"HOLDFAST_ADDR": "n1.example:7501"}, "", "without TLS"},
		{"a public HTTP address is refused", nil, "--http-addr 192.0.2.1:8501", "--http-addr"},
		{"an address without a port is refused", map[string]string{"HOLDFAST_ADDR": "127.0.0.1"}, "", "host:port"},
		{"the id must be a peer", nil, "--id n2", "not listed in --peers"},
		{"a flag wins over its variable", map[string]string{"HOLDFAST_ADDR": "0.0.0.0:7501"}, "--addr 127.0.0.1:7501 --id n3", "n3"},
		{"--insecure lets public addresses through", map[string]string{"HOLDFAST_ADDR": "0.0.0.0:7501", "HOLDFAST_INSECURE": "true"}, "--peers n9=h:1", "not listed in --peers"},
		{"peers must be readable", nil, "--peers n1", "--peers"},
		{"a node needs peers or to join", map[string]string{"HOLDFAST_PEERS": ""}, "", "or --join to join"},
		{"only a node that joins advertises an address", nil, "--advertise-addr h:1", "requires --join"},
		{"what others cannot dial is not advertised", map[string]string{"HOLDFAST_PEERS": "", "HOLDFAST_ADDR": "0.0.0.0:7501"}, "--join --insecure", "--advertise-addr"},
		{"a variable must be readable", map[string]string{"HOLDFAST_INSECURE": "perhaps"}, "", "HOLDFAST_INSECURE"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := newDesk(t)
			if !strings.Contains(test.name, "without its flags") {
				d.env = serveEnv()
			}
			maps.Copy(d.env, test.env)
			got := d.run(append([]string{"serve"}, strings.Fields(test.args)...)...)
			if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, test.says) {
				t.Errorf("exit code %d, stderr %q: want code %d and %q", got.code, got.stderr, cmdline.ExitUsage, test.says)
			}
		})
	}
	t.Run("with peers and joining the id decides", func(t *testing.T) {
		d := newDesk(t)
		maps.Copy(d.env, serveEnv())
		if got := served(t, d, "--join", "--advertise-addr", "10.0.0.1:7400"); len(got.Peers) == 0 || got.Advertise != "" {
			t.Errorf("one of the first is started with %+v", got)
		}
		if got := served(t, d, "--join", "--id", "n9"); len(got.Peers) != 0 || got.Advertise != "127.0.0.1:7501" {
			t.Errorf("a later one is started with %+v", got)
		}
	})
	t.Run("a node that joins has an address and no peers", func(t *testing.T) {
		d := newDesk(t)
		maps.Copy(d.env, serveEnv())
		delete(d.env, "HOLDFAST_PEERS")
		if got := served(t, d, "--join"); got.Advertise != "127.0.0.1:7501" || len(got.Peers) != 0 {
			t.Errorf("it is started with %+v", got)
		}
		if got := served(t, d, "--join", "--advertise-addr", "10.0.0.4:7400"); got.Advertise != "10.0.0.4:7400" {
			t.Errorf("it is started with %+v", got)
		}
	})
	t.Run("the help names the variables", func(t *testing.T) {
		text := newDesk(t).must("serve", "--help")
		for name := range serveEnv() {
			if !strings.Contains(text, "$"+name) {
				t.Errorf("%s is not in the help", name)
			}
		}
	})
}

func TestServeAndDev_AddressInUse(t *testing.T) {
	base, err := localcluster.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	port := base + 1
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	t.Run("dev names the port and the flag", func(t *testing.T) {
		got := newDesk(t).run("dev", "--nodes", "2", "--base-port", strconv.Itoa(base))
		if got.code != cmdline.ExitError || !strings.Contains(got.stderr, strconv.Itoa(port)) || !strings.Contains(got.stderr, "--base-port") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
	t.Run("serve names the address", func(t *testing.T) {
		addr := l.Addr().String()
		got := newDesk(t).run("serve", "--id", "n1", "--data-dir", t.TempDir(), "--addr", addr, "--peers", "n1="+addr)
		if got.code != cmdline.ExitError || !strings.Contains(got.stderr, addr+" is in use") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
}

// fakeNode stands for a node whose end the test decides.
type fakeNode struct {
	config node.Config
	closed *atomic.Int32
}

func (f fakeNode) AwaitLeader(context.Context) error { return nil }
func (f fakeNode) Addr() string                      { return f.config.Addr }
func (f fakeNode) HTTPAddr() string                  { return f.config.HTTPAddr }
func (f fakeNode) Close(context.Context) error       { f.closed.Add(1); return nil }

// CloseAndWait fails, as it does if Raft does not stop in time.
func (f fakeNode) CloseAndWait(context.Context) error { return errors.New("raft has not stopped yet") }

func TestServeAndDev_NodeExit(t *testing.T) {
	base, err := localcluster.FreePorts(1, httpPortOffset, httpPortOffset+1)
	if err != nil {
		t.Fatal(err)
	}
	serve := []string{"serve", "--id", "n1", "--data-dir", "d", "--addr", "127.0.0.1:7501", "--peers", "n1=127.0.0.1:7501"}
	dev := []string{"dev", "--nodes", "2", "--base-port", strconv.Itoa(base)}
	diskError := errors.New("the disk is gone")
	for _, test := range []struct {
		name string
		args []string
		// begun is called when the first node starts.
		begun  func(config node.Config, stop func()) error
		code   int
		closed int32
		says   string
	}{
		{"a signal ends serve with success", serve, func(_ node.Config, stop func()) error { stop(); return nil }, cmdline.ExitOK, 1, "stopped"},
		{"a node that cannot go on ends serve", serve, func(c node.Config, _ func()) error { c.Fatal(diskError); return nil }, cmdline.ExitError, 1,
			`error="the disk is gone" next="acknowledged writes are safe`},
		{"a displaced node that does not stop ends serve", serve, func(c node.Config, _ func()) error { c.Fatal(cluster.ErrDisplaced); return nil }, cmdline.ExitError, 0,
			"raft has not stopped yet"},
		{"a node that does not start ends serve", serve, func(node.Config, func()) error { return diskError }, cmdline.ExitError, 0, "the disk is gone"},
		{"a signal before the start ends serve with success", serve, func(_ node.Config, stop func()) error { stop(); return context.Canceled }, cmdline.ExitOK, 0, ""},
		{"a signal ends dev with success", dev, func(_ node.Config, stop func()) error { stop(); return nil }, cmdline.ExitOK, 2, ""},
		{"a node that cannot go on ends dev", dev, func(c node.Config, _ func()) error { c.Fatal(diskError); return nil }, cmdline.ExitError, 2, "node n1 failed: the disk is gone"},
		{"a node that does not start ends dev", dev, func(node.Config, func()) error { return diskError }, cmdline.ExitError, 0, "the disk is gone"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := newDesk(t)
			var stop context.CancelFunc
			d.ctx, stop = context.WithCancel(t.Context())
			defer stop()
			var started, closed atomic.Int32
			d.startNode = func(_ context.Context, config node.Config) (nodecmd.RunningNode, error) {
				if started.Add(1) == 1 {
					if err := test.begun(config, stop); err != nil {
						return nil, err
					}
				}
				return fakeNode{config, &closed}, nil
			}
			temporary := t.TempDir()
			t.Setenv("TMPDIR", temporary)
			t.Setenv("TMP", temporary) // for Windows
			got := d.run(test.args...)
			if got.code != test.code || !strings.Contains(got.stderr, test.says) || closed.Load() != test.closed {
				t.Errorf("exit code %d, %d nodes closed, stderr %q", got.code, closed.Load(), got.stderr)
			}
			if left, err := os.ReadDir(os.TempDir()); err != nil || len(left) > 0 {
				t.Errorf("left in the temporary folder: %v, %v", left, err)
			}
		})
	}
}

// TestServe_PanicExitsBySignal: Go ends a program that panics with 2, after which
// supervisors leave the node down. SIGQUIT takes the same way out.
func TestServe_PanicExitsBySignal(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	paralleltest.Await(t)
	addrs, err := localcluster.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	serve := exec.Command(binary, "serve", "--id", "n1", "--data-dir", t.TempDir(), "--addr", addrs[0], "--peers", "n1="+addrs[0])
	log, err := serve.StderrPipe()
	if err == nil {
		err = localcluster.Spawn(serve)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer serve.Process.Kill()
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if strings.Contains(lines.Text(), "node started") {
			_ = serve.Process.Signal(syscall.SIGQUIT)
			_, _ = io.Copy(io.Discard, log)
		}
	}
	if err := serve.Wait(); serve.ProcessState.ExitCode() != -1 {
		t.Errorf("it ended with %v", err)
	}
	unit, err := os.ReadFile("../../../deploy/holdfast.service")
	if down := fmt.Sprintf("\nRestartPreventExitStatus=%d %d\n", cmdline.ExitUsage, cmdline.ExitRemoved); err != nil || !strings.Contains(string(unit), down) {
		t.Errorf("%v; the unit lacks%s", err, down)
	}
}
