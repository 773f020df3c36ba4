package embedded

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, config Config, changes ...func(*node.Config)) *Node {
	t.Helper()
	config.Logger = nodetest.Logger(t)
	// The node outlives the context of its start.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n, err := startWith(ctx, config, func(c *node.Config) {
		c.Timing = nodetest.FastTiming
		for _, change := range changes {
			change(c)
		}
	})
	check(t, err)
	t.Cleanup(func() { _ = n.Close() })
	return n
}

func startThree(t *testing.T, changes ...func(*node.Config)) (nodes []*Node) {
	addrs := nodetest.FreeAddrs(t, 3)
	for i := range addrs {
		nodes = append(nodes, start(t, Config{DataDir: t.TempDir(), ID: fmt.Sprint("n", i+1), Peers: fmt.Sprintf("n1=%s,n2=%s,n3=%s", addrs[0], addrs[1], addrs[2])}, changes...))
	}
	for _, n := range nodes {
		check(t, n.Ready(t.Context()))
	}
	return nodes
}

func submit(t *testing.T, c *client.Client, id string) {
	t.Helper()
	nodetest.Eventually(t, id+" is submitted", func() error {
		_, err := work.Submit(t.Context(), c, "echo", id, work.ID(id))
		return err
	})
}

// runs checks that a job exists, and that a worker completes it.
func runs(t *testing.T, c *client.Client, id string) {
	t.Helper()
	w := work.NewWorker(c, work.WithLogger(nodetest.Logger(t)))
	work.Handle(w, "echo", func(_ context.Context, _ *work.Run, text string) (string, error) { return text, nil })
	ctx, stop := context.WithTimeout(t.Context(), nodetest.Patience)
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	result, err := work.Await[string](ctx, c, id)
	stop()
	if errors.Join(err, <-stopped) != nil || result != id {
		t.Fatalf("job %s returned %q, %v", id, result, err)
	}
}

func TestOneNodeKeepsItsJobsAcrossRestarts(t *testing.T) {
	t.Parallel()
	config := Config{DataDir: filepath.Join(t.TempDir(), "new"), HTTPAddr: "127.0.0.1:0"}
	n := start(t, config)
	submit(t, n.Client(), "job")
	if _, err := Start(t.Context(), Config{DataDir: config.DataDir}); err == nil {
		t.Fatal("two nodes share a data directory")
	}
	check(t, errors.Join(n.Close(), n.Close(), n.Err()))
	if n.Ready(t.Context()) == nil {
		t.Error("a closed node is ready")
	}

	n = start(t, config)
	check(t, n.Ready(t.Context()))
	runs(t, n.Client(), "job")
	for path, want := range map[string]int{"/readyz": http.StatusOK, "/ui/": http.StatusOK, "/debug/pprof/": http.StatusNotFound} {
		response, err := http.Get("http://" + n.HTTPAddr() + path)
		check(t, err)
		if response.Body.Close() != nil || response.StatusCode != want {
			t.Errorf("%s: %s", path, response.Status)
		}
	}
}

func TestListensOnlyAtAGivenAddress(t *testing.T) {
	t.Parallel()
	config := Config{DataDir: t.TempDir()}
	n := start(t, config)
	submit(t, n.Client(), "job")
	if _, err := netip.ParseAddrPort(n.running.Load().Addr()); err == nil || n.Addr() != "" {
		t.Errorf("without an address, the node listens on %s and reports %q", n.running.Load().Addr(), n.Addr())
	}
	large := strings.Repeat("x", 8*inProcessBuffer)
	_, err := work.Submit(t.Context(), n.Client(), "large", large)
	check(t, err)
	status, err := n.Client().ClusterStatus(t.Context())
	if err != nil || len(status.Members) != 1 || status.Members[0].Error != "" {
		t.Errorf("the status is %+v, %v", status, err)
	}
	check(t, n.Close())

	config.Addr = "127.0.0.1:0"
	n = start(t, config)
	check(t, n.Ready(t.Context()))
	other, err := client.Dial([]string{n.Addr()})
	check(t, err)
	defer other.Close()
	runs(t, other, "job")
}

func TestPathsAreResolvedAtTheStart(t *testing.T) {
	first, second := t.TempDir(), t.TempDir()
	t.Chdir(first)
	if _, err := Start(t.Context(), Config{DataDir: "~/data"}); err == nil || !strings.Contains(err.Error(), "use the full path") {
		t.Errorf("an unexpanded path: %v", err)
	}
	n := start(t, Config{DataDir: "data"})
	t.Chdir(second)
	submit(t, n.Client(), "job")
	check(t, errors.Join(n.Client().TakeSnapshot(t.Context()), n.Close()))
	if stray, err := os.ReadDir(second); err != nil || len(stray) > 0 {
		t.Errorf("the new working directory has %v, %v", stray, err)
	}
}

func TestReadyEndsWithTheNode(t *testing.T) {
	t.Parallel()
	addrs := nodetest.FreeAddrs(t, 2)
	n := start(t, Config{DataDir: t.TempDir(), Peers: "n1=" + addrs[0] + ",n2=" + addrs[1]})
	waiting, done := n.running.Load(), make(chan error)
	go func() { done <- n.Ready(t.Context()) }()
	go func() { done <- waiting.AwaitFormat(t.Context()) }()
	check(t, n.Close())
	for range 2 {
		if <-done == nil {
			t.Error("a node without a quorum was ready")
		}
	}
}

func TestPeersDoNotGrowAnExistingCluster(t *testing.T) {
	t.Parallel()
	config, addrs := Config{DataDir: t.TempDir()}, nodetest.FreeAddrs(t, 2)
	n := start(t, config)
	check(t, errors.Join(n.Ready(t.Context()), n.Close()))
	config.Peers = "n1=" + addrs[0] + ",n2=" + addrs[1]
	log := node.NewLog(io.Discard, slog.LevelWarn, false)
	start(t, config, func(c *node.Config) { c.Logger = log.Logger() })
	nodetest.Eventually(t, "the node has warned", func() error {
		if lines := string(log.Recent()); !strings.Contains(lines, "holdfast cluster add") {
			return errors.New(lines)
		}
		return nil
	})
}

func TestMistakesAreRejectedBeforeAnythingIsStored(t *testing.T) {
	t.Parallel()
	const peers = "a=127.0.0.1:1,b=127.0.0.1:2"
	for want, config := range map[string]Config{
		"--id n1 is not listed":         {Peers: peers},
		"--peers: ":                     {Peers: "127.0.0.1:1"},
		"reachable from other machines": {Peers: "n1=192.0.2.1:7400"},
		"needs a fixed port":            {Peers: "n1=127.0.0.1:1", Addr: "127.0.0.1:0"},
		"contains a comma":              {ID: "a,b"},
		"--addr ":                       {Addr: "7400"},
		"set Addr":                      {Join: true},
		"missing --tls-cert":            {TLS: client.TLSFiles{CA: "ca.pem"}},
		"did you mean 512MiB":           {Settings: map[string]string{"state-quota": "512"}},
		`invalid argument "soon"`:       {Settings: map[string]string{"value-grace": "soon"}},
		`"quota" is not a key`:          {Settings: map[string]string{"quota": "1GiB"}},
		`"pprof" is not a key`:          {Settings: map[string]string{"pprof": "true"}},
		`"id" is not a key`:             {Settings: map[string]string{"id": "n2"}},
	} {
		config.DataDir = filepath.Join(t.TempDir(), "data")
		if _, err := Start(t.Context(), config); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
		if _, err := os.Stat(config.DataDir); err == nil {
			t.Errorf("%s: the data directory was created", want)
		}
	}
	if _, err := Start(t.Context(), Config{}); err == nil || !strings.Contains(err.Error(), "--data-dir is empty") {
		t.Error(err)
	}
}

// hangingDisk blocks the appends of a node once it is told to.
type hangingDisk struct {
	raft.LogStore
	hangs   atomic.Bool
	resumed chan struct{}
}

func (d *hangingDisk) StoreLogs(logs []*raft.Log) error {
	if d.hangs.Load() {
		<-d.resumed
		return errors.New("the test has ended")
	}
	return d.LogStore.StoreLogs(logs)
}

func TestALeaderWhoseDiskHangsReportsItAndMakesWay(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	disks, resumed := make(map[string]*hangingDisk), make(chan struct{})
	defer close(resumed)
	nodes := startThree(t, func(c *node.Config) {
		disk := &hangingDisk{resumed: resumed}
		disks[c.ID], c.Limits.Append = disk, 3*time.Second
		c.WrapLogStore = func(inner raft.LogStore) raft.LogStore { disk.LogStore = inner; return disk }
	})
	leader := nodes[0]
	for _, n := range nodes {
		if _, _, leads := n.running.Load().Leader(); leads {
			leader = n
		}
	}
	disks[leader.config.ID].hangs.Store(true)
	submit(t, leader.Client(), "job")
	<-leader.Done()
	if err := leader.Err(); err == nil || !strings.Contains(err.Error(), "stalled") || !errors.Is(leader.Ready(t.Context()), err) {
		t.Errorf("the failure is %v", err)
	}
	if conn, err := net.Dial("tcp", leader.Addr()); err == nil {
		conn.Close()
		t.Error("the failed node still listens")
	}
	runs(t, leader.Client(), "job")
	if err := leader.Close(); !errors.Is(err, leader.Err()) {
		t.Errorf("Close: %v", err)
	}
}

func TestADisplacedNodeRestartsInPlace(t *testing.T) {
	t.Parallel()
	n := start(t, Config{DataDir: t.TempDir()})
	submit(t, n.Client(), "job")
	before := n.running.Load()
	n.config.Fatal(cluster.ErrDisplaced)
	nodetest.Eventually(t, "the node has restarted", func() error {
		if n.running.Load() == before {
			return errors.New("it has not")
		}
		return nil
	})
	runs(t, n.Client(), "job")
	check(t, n.Close())
}

func holdfast(t *testing.T) func(args ...string) *exec.Cmd {
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	check(t, err)
	return func(args ...string) *exec.Cmd { return exec.CommandContext(t.Context(), binary, args...) }
}

// TestWithTheBinary shares one build between the tests that need it.
func TestWithTheBinary(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	command := holdfast(t)
	run := func(t *testing.T, args ...string) {
		t.Helper()
		if output, err := command(args...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, output)
		}
	}
	t.Run("one embedded node grows to three separate ones", func(t *testing.T) {
		dir, addrs := t.TempDir(), nodetest.FreeAddrs(t, 3)
		serve := func(i int, membership string) (stop func()) {
			id := fmt.Sprint("n", i+1)
			server := command(append([]string{"serve", "--id", id, "--data-dir", filepath.Join(dir, id), "--addr", addrs[i], membership}, nodetest.FastFlags...)...)
			check(t, server.Start())
			stop = func() { _ = server.Process.Kill(); _ = server.Wait() }
			t.Cleanup(stop)
			return stop
		}
		config := Config{DataDir: filepath.Join(dir, "n1")}
		n := start(t, config)
		submit(t, n.Client(), "early")
		check(t, n.Close())

		config.Addr = addrs[0]
		n = start(t, config)
		check(t, n.Ready(t.Context()))
		for i := 1; i < 3; i++ {
			serve(i, "--join")
			run(t, "--addrs", n.Addr(), "cluster", "add", "--id", fmt.Sprint("n", i+1), "--addr", addrs[i])
		}
		submit(t, n.Client(), "late")
		check(t, n.Close())
		if _, err := Start(t.Context(), Config{DataDir: config.DataDir, Logger: nodetest.Logger(t)}); err == nil || !strings.Contains(err.Error(), "other members") {
			t.Fatalf("a member without an address: %v", err)
		}

		serve(0, "--peers=n1="+addrs[0])
		nodetest.Eventually(t, "the three nodes agree", func() error {
			return command("--addrs", strings.Join(addrs, ","), "cluster", "status", "--verify").Run()
		})
		c, err := client.Dial(addrs[:1])
		check(t, err)
		defer c.Close()
		runs(t, c, "early")
		runs(t, c, "late")
	})
	t.Run("with TLS", func(t *testing.T) {
		dir := t.TempDir()
		run(t, "cert", "init", "--dir", dir, "--nodes", "n1=127.0.0.1")
		files := func(name string) client.TLSFiles {
			return client.TLSFiles{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+"-key.pem")}
		}
		config := Config{DataDir: t.TempDir(), TLS: files("n1")}
		if _, err := Start(t.Context(), config); err == nil || !strings.Contains(err.Error(), "ClientOptions") {
			t.Fatalf("without credentials: %v", err)
		}
		config.ClientOptions = []client.Option{client.WithTLS(files("operator"))}
		n := start(t, config)
		submit(t, n.Client(), "job")
		check(t, n.Close())

		config.ClientOptions = []client.Option{client.WithToken("holdfast_unknown")}
		n = start(t, config)
		check(t, n.Ready(t.Context()))
		if _, err := n.Client().GetProcess(t.Context(), "job"); !errors.Is(err, registry.ErrUnauthenticated) {
			t.Errorf("with an unknown token: %v", err)
		}
	})
}
