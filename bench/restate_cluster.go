package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// restateCluster is three Restate nodes, each with all roles.
type restateCluster struct {
	partitions int
	version    string
	nodes      [3]restateNode
	// copies is the number of stored copies per log record, and syncs is the number of syncs per
	// write to the log, as of the last checkLog.
	copies, syncs float64
}

type restateNode struct {
	daemon
	port int
}

// The ports of a node, as offsets from its first one.
const (
	nodePort = iota
	adminPort
	ingressPort
)

func (n *restateNode) url(offset int) string {
	return fmt.Sprintf("http://127.0.0.1:%d", n.port+offset)
}

// restateReplication is what Restate's documentation recommends for three nodes. As with Raft, a
// write is acknowledged when two nodes have synced it, and one node may fail.
const restateReplication = 2

// restateConfig turns off compression, which only costs processor time on loopback.
const restateConfig = `cluster-name = "bench"
node-name = "n%[1]d"
force-node-id = %[1]d
base-dir = %[2]q
auto-provision = %[3]t
default-replication = %[4]d
default-num-partitions = %[5]d
disable-telemetry = true
log-filter = "warn"
log-disable-ansi-codes = true
listen-mode = "tcp"
bind-ip = "127.0.0.1"
advertised-host = "127.0.0.1"
bind-port = %[6]d
admin.bind-address = "127.0.0.1:%[7]d"
admin.disable-web-ui = true
ingress.bind-address = "127.0.0.1:%[8]d"
metadata-client.addresses = [%[9]s]
worker.invoker.tmp-dir = %[10]q
bifrost.default-provider = "replicated"
log-server.rocksdb-disable-wal-fsync = false
networking.disable-compression = true
`

// restateBinary finds the server. The installation hint names a platform's package, because
// @restatedev/restate-server wraps it in a Node.js script and reports its installation.
func restateBinary() (string, error) {
	binary, err := exec.LookPath("restate-server")
	if err != nil {
		return "", fmt.Errorf("%w: run `npm install @restatedev/restate-server-linux-x64@1.8` (or -linux-arm64, -darwin-arm64), "+
			"and add that package's bin directory to PATH", errAbsent)
	}
	return binary, nil
}

func (c *restateCluster) start(ctx context.Context, binary, work string, d disks) error {
	banner, err := exec.CommandContext(ctx, binary, "--version").Output()
	if err != nil {
		return err
	}
	c.version = strings.TrimSpace(string(banner))
	var addresses []string
	for i := range c.nodes {
		if c.nodes[i].port, err = localcluster.FreePorts(adminPort, ingressPort); err != nil {
			return err
		}
		addresses = append(addresses, strconv.Quote(c.nodes[i].url(nodePort)))
	}
	for i := range c.nodes {
		node, name := &c.nodes[i], fmt.Sprintf("restate-%d", i+1)
		dir, err := d.dataDir(i, name)
		if err != nil {
			return err
		}
		file := filepath.Join(work, name+".toml")
		config := fmt.Appendf(nil, restateConfig, i+1, dir, i == 0, restateReplication, c.partitions,
			node.port+nodePort, node.port+adminPort, node.port+ingressPort, strings.Join(addresses, ", "), filepath.Join(dir, "tmp"))
		if err := os.WriteFile(file, config, 0o600); err != nil {
			return err
		}
		node.command, node.log = []string{binary, "--no-logo", "--config-file", file}, filepath.Join(work, name+".log")
		if err := node.start(); err != nil {
			return err
		}
	}
	return nil
}

// await retries a call while the cluster is starting.
func (c *restateCluster) await(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		err := call(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			log, _ := os.ReadFile(c.nodes[0].log) // only adds to the error
			return fmt.Errorf("%w\n%s", err, log)
		}
	}
}

// admin posts a request to the admin API, and decodes the response.
func (c *restateCluster) admin(ctx context.Context, path string, request, response any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	if body, err = fetch(ctx, http.MethodPost, c.nodes[0].url(adminPort)+path, body); err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// checkLog verifies from the nodes' metrics that the log is replicated and that its writes are synced.
// Restate ignores settings that it does not know, so the configuration alone does not show that.
func (c *restateCluster) checkLog(ctx context.Context) error {
	var appended, stored, writes, syncs float64
	for i := range c.nodes {
		metrics, err := fetch(ctx, http.MethodGet, c.nodes[i].url(nodePort)+"/metrics", nil)
		if err != nil {
			return err
		}
		appended += sumSamples(metrics, "restate_bifrost_replicatedloglet_enqueued_records_total", "")
		stored += sumSamples(metrics, "restate_log_server_store_records_total", `status="ok"`)
		writes += sumSamples(metrics, "restate_rocksdb_write_wal_total", `db="log-server"`)
		syncs += sumSamples(metrics, "restate_rocksdb_wal_synced_total", `db="log-server"`)
	}
	// The counters are not read at one instant, and records may be in flight.
	const tolerance = 0.95
	if appended == 0 || writes == 0 || stored < tolerance*restateReplication*appended || syncs < tolerance*writes {
		return fmt.Errorf("the log is not replicated and synced: %.0f records, %.0f copies, %.0f writes, %.0f syncs", appended, stored, writes, syncs)
	}
	c.copies, c.syncs = stored/appended, syncs/writes
	return nil
}

// sumSamples adds up the samples of a Prometheus metric that have a label.
func sumSamples(metrics []byte, name, label string) (sum float64) {
	for line := range strings.Lines(string(metrics)) {
		if labels, value, _ := strings.Cut(line, "} "); strings.HasPrefix(labels, name+"{") && strings.Contains(labels, label) {
			sample, _ := strconv.ParseFloat(strings.TrimSpace(value), 64) // the server writes numbers
			sum += sample
		}
	}
	return sum
}

func fetch(ctx context.Context, method, url string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s: %s", url, response.Status, body)
	}
	return body, err
}

func (c *restateCluster) Settings() string {
	return fmt.Sprintf("%s, %d nodes, `default-replication` %d, `default-num-partitions` %d, no network compression "+
		"(measured: %.2f copies of each log record, %.2f syncs for each write to the log)",
		c.version, len(c.nodes), restateReplication, c.partitions, c.copies, c.syncs)
}

func (c *restateCluster) Close() error {
	for i := range c.nodes {
		c.nodes[i].kill()
	}
	return nil
}
