//go:build unix && slow

package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// ruleTime is a time within a rule, in minutes.
var ruleTime = regexp.MustCompile(`((?:for: |\[)\d+)m\b`)

// watcher is a real Prometheus with the shipped alerts, a minute of which is ten seconds.
// It reads the metrics with the token of an observer.
type watcher struct{ addr string }

func watchWithPrometheus(t *testing.T, s *site, program string) watcher {
	t.Helper()
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		s.check(os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	rules, err := os.ReadFile("../../../deploy/prometheus/alerts.yaml")
	s.check(err)
	write("alerts.yaml", ruleTime.ReplaceAllString(string(rules), "${1}0s"))
	secret, _, err := s.client.CreateToken(t.Context(), registry.TokenRequest{Name: "prometheus", Role: registry.RoleObserver, TTLMs: 600_000})
	s.check(err)
	write("token", secret)
	ca, err := s.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	s.check(err)
	var targets []string
	for _, n := range s.cluster.Nodes() {
		targets = append(targets, fmt.Sprintf("%q", n.HTTPAddr))
	}
	config := write("prometheus.yaml", fmt.Sprintf(`
global: {scrape_interval: 250ms, scrape_timeout: 250ms, evaluation_interval: 250ms}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: holdfast
    scheme: https
    tls_config: {ca_file: %q}
    authorization: {credentials_file: token}
    static_configs: [{targets: [%s]}]
`, ca.CA, strings.Join(targets, ", ")))
	addrs, err := localcluster.FreeAddrs(1)
	s.check(err)
	command := exec.Command(program, "--config.file", config, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addrs[0], "--log.level", "warn")
	command.Stderr = os.Stderr
	s.check(localcluster.Spawn(command))
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	return watcher{addrs[0]}
}

// await waits until a query has a result.
func (w watcher) await(t *testing.T, query string) {
	t.Helper()
	nodetest.Eventually(t, "Prometheus finds "+query, func() error {
		response, err := http.Get("http://" + w.addr + "/api/v1/query?query=" + url.QueryEscape(query))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		var answer struct{ Data struct{ Result []any } }
		if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
			return err
		}
		if len(answer.Data.Result) == 0 {
			return errors.New("nothing yet")
		}
		return nil
	})
}

// TestPrometheus_AlertsFire: the disk of a node is full, so that it ends each time that it
// is started; then the majority is gone.
func TestPrometheus_AlertsFire(t *testing.T) {
	t.Parallel()
	program := prereqtest.Binary(t, "prometheus")
	paralleltest.Await(t)
	s := newSite(t, 3, func(o *localcluster.Options) { o.TLS = true })
	prometheus := watchWithPrometheus(t, s, program)
	prometheus.await(t, `sum(up) == 3 and sum(holdfast_raft_leader) == 1`)

	// No file of this node grows beyond some hundred kilobytes.
	full := s.cluster.Node(2)
	limited := filepath.Join(t.TempDir(), "limited")
	s.check(os.WriteFile(limited, []byte("#!/bin/sh\nulimit -f 600\nexec '"+binary+"' \"$@\"\n"), 0o700))
	s.check(full.Stop())
	full.Use(limited)
	s.check(full.Start())
	for i := range 8 {
		registration := drillProcess(fmt.Sprint("p", i))
		registration.Input.Metadata = registry.JSON(fmt.Sprintf(`{"data":%q}`, strings.Repeat("x", 100_000)))
		nodetest.Eventually(t, "a process is registered", func() error {
			_, err := s.client.RegisterProcess(t.Context(), registration)
			if registry.CodeOf(err) == registry.CodeAlreadyExists {
				return nil
			}
			return err
		})
	}
	s.check(full.AwaitCrash(t.Context()))
	s.check(full.Start())
	s.check(full.AwaitCrash(t.Context()))
	full.Use(binary)
	s.check(full.Start())
	prometheus.await(t, fmt.Sprintf(`ALERTS{alertname="HoldfastAlarm",watchdog="log_append",instance=%q,alertstate="firing"}`, full.HTTPAddr))

	s.check(full.Kill())
	s.check(s.cluster.Node(1).Kill())
	// By then the node that is left does not trust what it knows of tokens.
	prometheus.await(t, `ALERTS{alertname="HoldfastNoLeader",severity="critical",alertstate="firing"} and on (job) holdfast_raft_last_contact_seconds > 6`)
}
