//go:build slow

package architecture

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// outage is a failure scenario for a three-node cluster, which starts after [calm] minutes.
type outage struct {
	name string
	// series overrides [healthy] during the outage. A key is "NODE METRIC", or "METRIC" for all
	// nodes. The metric "*" means every metric except `up`; in its value, "_" is a failed scrape
	// and "1" is a scrape with the healthy value.
	series map[string]string
	// after is how many minutes into the outage the alerts are evaluated, 35 by default.
	after int
	// want lists exactly the alerts that must fire.
	want []string
}

// healthy holds the series of healthy nodes, sampled every 15 seconds. A single value is a constant
// gauge, "0+2" is a counter, a list of values repeats, and "_" is a missing sample.
var healthy = map[string]string{
	"up": "1", "process_start_time_seconds": "1", "process_open_fds": "40", "process_max_fds": "1024",
	"holdfast_ready": "1", "holdfast_standby": "0", "holdfast_raft_leader": "0", "n1 holdfast_raft_leader": "1", "holdfast_raft_voters": "3", "holdfast_raft_last_contact_seconds": "0",
	`holdfast_watchdog_alarms_total{watchdog="log_append"}`: "0", "holdfast_takeovers_total": "0", `n1 holdfast_follower_lag_entries{peer="n3"}`: "0",
	`holdfast_log_append_seconds_bucket{le="0.4096"}`: "0+2", `holdfast_log_append_seconds_bucket{le="1.6384"}`: "0+2", `holdfast_log_append_seconds_bucket{le="+Inf"}`: "0+2",
	"holdfast_log_bytes_since_snapshot": "1000000", "holdfast_snapshot_due_bytes": "268435456", "holdfast_snapshot_corrupt": "0", "holdfast_backup_timestamp_seconds": "0",
	"holdfast_certificate_end_timestamp_seconds": "8000000", "holdfast_state_bytes": "10", "holdfast_state_quota_bytes": "100",
	"holdfast_log_oldest_file_age_seconds": "40000", "holdfast_log_max_age_seconds": "86400", "holdfast_set_aside_directories": "0", `n1 holdfast_follower_lag_seconds{peer="n3"}`: "0",
	"holdfast_archive_lag_seconds": "12", "holdfast_archive_backlog_bytes": "5", "holdfast_budgets_exhausted": "0",
	`n1 holdfast_outbox_last_report_seconds{outbox="shop"}`: "2", `n1 holdfast_outbox_failing{outbox="shop"}`: "0",
	`n1 holdfast_outbox_lag_seconds{outbox="shop"}`: "1", `n1 holdfast_outbox_rejected_rows{outbox="shop"}`: "0",
	`holdfast_value_store_up{operation="write"}`: "1", `holdfast_value_store_up{operation="delete"}`: "1",
	"holdfast_proposer_overloaded_total": "0", `holdfast_work_oldest_ready_seconds{kind="email"}`: "5",
	`n1 holdfast_replay_divergences_total{kind="order"}`: "_", `n1 holdfast_replay_timeouts_total{kind="order"}`: "_",
	`holdfast_credential_renew_timestamp_seconds{kind="token",name="mailer"}`:               "7000000",
	`holdfast_grpc_calls_total{server="public",method="GetProcess",code="Unauthenticated"}`: "0",
	`holdfast_grpc_calls_total{server="public",method="GetProcess",code="OK"}`:              "0+100",
	`holdfast_grpc_calls_total{server="public",method="GetProcess",code="Unavailable"}`:     "0",
	`holdfast_grpc_calls_total{server="public",method="GetProcess",code="Internal"}`:        "0",
}

// A node with a full disk exits once a minute, after being up for one scrape or for most of them.
const (
	seldomUp = "_ _ 1 _"
	mostlyUp = "1 1 1 _"
)

var outages = []outage{
	{name: "nothing"},
	{"a node is restarted", map[string]string{"n3 up": "0 0" + strings.Repeat(" 1", 400)}, 2, nil},
	{"a node is down", map[string]string{"n3 up": "0", "n3 *": "_"}, 0, []string{"HoldfastNodeDown warning"}},
	{"a node is gone from the targets of Prometheus", map[string]string{"n3 up": "_", "n3 *": "_"}, 10, []string{"HoldfastNodeMissing warning"}},
	{"a standby does not count as a voter", map[string]string{"n3 holdfast_standby": "1"}, 10, []string{"HoldfastNodeMissing warning"}},
	{"two voters and a standby", map[string]string{"n3 holdfast_standby": "1", "holdfast_raft_voters": "2"}, 10, nil},
	{"all nodes are down", map[string]string{"up": "0", "*": "_"}, 5, []string{"HoldfastNodeDown warning", "HoldfastNoLeader critical"}},
	{"all nodes are gone, also from the list of Prometheus", map[string]string{"up": "_", "*": "_"}, 10, []string{"HoldfastNoLeader critical"}},
	{"one node is left of three", map[string]string{"n1 up": "0", "n1 *": "_", "n2 up": "0", "n2 *": "_", "n3 holdfast_ready": "0", "n3 holdfast_raft_last_contact_seconds": "0+15"}, 5,
		[]string{"HoldfastNodeDown warning", "HoldfastNoLeader critical", "HoldfastNotReady warning", "HoldfastLeaderUnheard warning"}},
	{"a disk is full, and its node is seldom up", map[string]string{"n3 up": "0 0 1 0", "n3 *": seldomUp, "n3 process_start_time_seconds": "_ _ 1 _ _ _ 2 _"}, 0,
		[]string{"HoldfastNodeDown warning", "HoldfastRestarts warning"}},
	{"a disk is full, and its node is mostly up", map[string]string{"n3 up": "1 1 1 0", "n3 *": mostlyUp, "n3 process_start_time_seconds": "1 1 1 _ 2 2 2 _"}, 0, []string{"HoldfastRestarts warning"}},
	{"a disk was full once", map[string]string{`n3 holdfast_watchdog_alarms_total{watchdog="log_append"}`: "_ _" + strings.Repeat(" 1", 400)}, 5, []string{"HoldfastAlarm warning"}},
	{"a follower hears no leader", map[string]string{"n3 holdfast_raft_last_contact_seconds": "0+15", "n3 holdfast_ready": "0"}, 0, []string{"HoldfastLeaderUnheard warning", "HoldfastNotReady warning"}},
	{"two nodes were removed", map[string]string{"holdfast_raft_voters": "1"}, 70, []string{"HoldfastFewVoters warning"}},
	{"elections", map[string]string{"holdfast_takeovers_total": "0+0.1"}, 0, []string{"HoldfastElections warning"}},
	{"a follower is too slow", map[string]string{`n1 holdfast_follower_lag_entries{peer="n3"}`: "0+500"}, 0, []string{"HoldfastFollowerLags warning"}},
	{"a follower gets no entries", map[string]string{`n1 holdfast_follower_lag_seconds{peer="n3"}`: "0+15"}, 8, []string{"HoldfastFollowerStale warning"}},
	{"a follower catches up after each burst", map[string]string{`n1 holdfast_follower_lag_seconds{peer="n3"}`: "0 15 30 45 60 75 90 105 120 60 0 0"}, 8, nil},
	{"a file exceeds the maximum age", map[string]string{"n3 holdfast_log_oldest_file_age_seconds": "86400+15"}, 7, []string{"HoldfastErasureOverdue warning"}},
	{"a recovery has left a directory", map[string]string{"n3 holdfast_set_aside_directories": "1"}, 70, []string{"HoldfastSetAsideDirectories warning"}},
	{"a cluster without a maximum age has old files", map[string]string{"n1 holdfast_log_max_age_seconds": "0", "n2 holdfast_log_max_age_seconds": "0", "n3 holdfast_log_max_age_seconds": "0", "n3 holdfast_log_oldest_file_age_seconds": "900000", "n3 holdfast_set_aside_directories": "1"}, 70, nil},
	{"a disk is slow", map[string]string{`n1 holdfast_log_append_seconds_bucket{le="0.4096"}`: "0"}, 0, []string{"HoldfastSlowDisk warning"}},
	{"a disk takes no snapshots", map[string]string{"n3 holdfast_log_bytes_since_snapshot": "600000000"}, 0, []string{"HoldfastNoSnapshots warning"}},
	{"a large state has a long log", map[string]string{"holdfast_log_bytes_since_snapshot": "3700000000", "holdfast_snapshot_due_bytes": "3000000000"}, 0, nil},
	{"a large state gets no snapshots", map[string]string{"n3 holdfast_log_bytes_since_snapshot": "6100000000", "holdfast_snapshot_due_bytes": "3000000000"}, 0, []string{"HoldfastNoSnapshots warning"}},
	{"a disk damages files", map[string]string{"n3 holdfast_snapshot_corrupt": "1"}, 1, []string{"HoldfastCorruptSnapshot critical"}},
	{"backups fail", map[string]string{"holdfast_backup_timestamp_seconds": "-100000"}, 70, []string{"HoldfastOldBackup warning"}},
	{"a certificate expires", map[string]string{"n3 holdfast_certificate_end_timestamp_seconds": "900000"}, 1, []string{"HoldfastCertificateEnds critical"}},
	{"a token is not renewed", map[string]string{`holdfast_credential_renew_timestamp_seconds{kind="token",name="mailer"}`: "1000"}, 0, []string{"HoldfastRenew warning"}},
	{"a token has expired", map[string]string{`holdfast_grpc_calls_total{server="public",method="GetProcess",code="Unauthenticated"}`: "0+1"}, 0, []string{"HoldfastCallersUnknown warning"}},
	{"the state is full", map[string]string{"holdfast_state_bytes": "85"}, 0, []string{"HoldfastStateFull warning"}},
	{"most uploads fail", map[string]string{`n2 holdfast_value_store_up{operation="write"}`: "0 0 1"}, 6, []string{"HoldfastValueStoreFailing warning"}},
	{"a value cannot be deleted", map[string]string{`n1 holdfast_value_store_up{operation="delete"}`: "0"}, 0, []string{"HoldfastValueCleanupFailing warning"}},
	{"the archiver is down", map[string]string{"holdfast_archive_lag_seconds": "0+15"}, 8, []string{"HoldfastArchiveBehind warning"}},
	{"the archive's backlog grows fast", map[string]string{"holdfast_archive_backlog_bytes": "25"}, 2, []string{"HoldfastArchiveBehind warning"}},
	{"the relay is down", map[string]string{`n1 holdfast_outbox_last_report_seconds{outbox="shop"}`: "0+15"}, 4, []string{"HoldfastOutboxRelayDown warning"}},
	{"the relay reports an error", map[string]string{`n1 holdfast_outbox_failing{outbox="shop"}`: "1"}, 4, []string{"HoldfastOutboxRelayFailing warning"}},
	{"a quota delays rows", map[string]string{`n1 holdfast_outbox_lag_seconds{outbox="shop"}`: "0+15"}, 5, []string{"HoldfastOutboxBehind warning"}},
	{"a row is rejected", map[string]string{`n1 holdfast_outbox_rejected_rows{outbox="shop"}`: "1"}, 3, []string{"HoldfastOutboxRejectedRows warning"}},
	{"too many writes", map[string]string{"n1 holdfast_proposer_overloaded_total": "0+9"}, 0, []string{"HoldfastOverloaded warning"}},
	{"a server bug", map[string]string{`n2 holdfast_grpc_calls_total{server="public",method="GetProcess",code="Internal"}`: "0+1"}, 0, []string{"HoldfastCallsBreak critical"}},
	{"calls find no leader", map[string]string{`holdfast_grpc_calls_total{server="public",method="GetProcess",code="Unavailable"}`: "0+50"}, 0, []string{"HoldfastCallsRefused warning"}},
	{"calls find no leader beside many probes", map[string]string{
		`holdfast_grpc_calls_total{server="public",method="GetProcess",code="Unavailable"}`: "0+50",
		`holdfast_grpc_calls_total{server="public",method="DurabilityTier",code="OK"}`:      "0+50000",
	}, 0, []string{"HoldfastCallsRefused warning"}},
	{"no workers", map[string]string{`holdfast_work_oldest_ready_seconds{kind="email"}`: "0+15"}, 70, []string{"HoldfastWorkWaits warning"}},
	{"a tree waits for its budget", map[string]string{"holdfast_budgets_exhausted": "1"}, 7, []string{"HoldfastBudgetExhausted warning"}},
	{"a deploy changes the steps of strict jobs", map[string]string{`n1 holdfast_replay_divergences_total{kind="order"}`: "1+1"}, 0, []string{"HoldfastReplayDiverged warning"}},
	{"one replay has just diverged", map[string]string{`n1 holdfast_replay_divergences_total{kind="order"}`: "1"}, 2, []string{"HoldfastReplayDiverged warning"}},
	{"replays keep timing out", map[string]string{`n1 holdfast_replay_timeouts_total{kind="order"}`: "1+1"}, 0, []string{"HoldfastReplayTimeout warning"}},
	{"one replay has just timed out", map[string]string{`n1 holdfast_replay_timeouts_total{kind="order"}`: "1"}, 2, []string{"HoldfastReplayTimeout warning"}},
	{"one replay timed out a while ago", map[string]string{`n1 holdfast_replay_timeouts_total{kind="order"}`: "1"}, 0, nil},
	{"connections are not closed", map[string]string{"n2 process_open_fds": "1000"}, 0, []string{"HoldfastFewFiles warning"}},
}

// calm is how many minutes pass before the outage.
const calm = 10

// inputSeries returns all series of the scenario in the format of promtool.
func (o outage) inputSeries() (all []map[string]string) {
	const before, during = 4 * calm, 4 * 90
	for _, node := range []string{"n1", "n2", "n3"} {
		// A key that names the node takes precedence.
		find := func(series map[string]string, metric string) string {
			return cmp.Or(series[node+" "+metric], series[metric])
		}
		names := make(map[string]bool)
		for key := range healthy {
			if at, metric, named := strings.Cut(key, " "); !named {
				names[key] = true
			} else if at == node {
				names[metric] = true
			}
		}
		for _, metric := range slices.Sorted(maps.Keys(names)) {
			usual := find(healthy, metric)
			changed := find(o.series, metric)
			if changed == "" && metric != "up" {
				changed = strings.ReplaceAll(find(o.series, "*"), "1", strings.Split(usual, "+")[0])
			}
			labels := fmt.Sprintf(`{job="holdfast",instance=%q,`, node)
			name, more, _ := strings.Cut(strings.TrimSuffix(metric, "}"), "{")
			all = append(all, map[string]string{"series": name + strings.TrimSuffix(labels+more, ",") + "}", "values": values(usual, before) + " " + values(cmp.Or(changed, usual), during)})
		}
	}
	return all
}

// values formats n samples for promtool, in whose notation "1x4" means five.
func values(pattern string, n int) string {
	each := strings.Fields(pattern)
	if len(each) == 1 && pattern != "_" {
		return fmt.Sprintf("%sx%d", pattern, n-1)
	}
	all := make([]string, n)
	for i := range all {
		all[i] = each[i%len(each)]
		if all[i] == "_" {
			all[i] = "stale" // as after a failed scrape
		}
	}
	return strings.Join(all, " ")
}

// TestTheAlertsOfEachOutage replays each outage with promtool and checks which alerts fire. Every
// alert must fire in at least one.
func TestTheAlertsOfEachOutage(t *testing.T) {
	rules, err := filepath.Abs(filepath.Join(root, "deploy/prometheus/alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(rules)
	if err != nil {
		t.Fatal(err)
	}
	var tests []any
	fired := make(map[string]bool)
	for _, o := range outages {
		var samples []any
		for _, alert := range o.want {
			name, severity, _ := strings.Cut(alert, " ")
			samples = append(samples, map[string]any{"labels": fmt.Sprintf("{alertname=%q,severity=%q}", name, severity), "value": 1})
			fired[name] = true
		}
		tests = append(tests, map[string]any{"name": o.name, "interval": "15s", "input_series": o.inputSeries(), "promql_expr_test": []any{map[string]any{
			"expr": `group by (alertname, severity) (ALERTS{alertstate="firing"})`, "eval_time": fmt.Sprintf("%dm", calm+cmp.Or(o.after, 35)), "exp_samples": samples,
		}}})
	}
	for _, alert := range regexp.MustCompile(`(?m)^ +- alert: (\w+)$`).FindAllStringSubmatch(string(text), -1) {
		if !fired[alert[1]] {
			t.Errorf("%s fires in no outage of this test", alert[1])
		}
	}
	runPromtool(t, tests, rules)
}

// runPromtool runs unit tests in the format of "promtool test rules".
func runPromtool(t *testing.T, tests []any, ruleFiles ...string) {
	t.Helper()
	promtool := prereqtest.Binary(t, "promtool")
	file := filepath.Join(t.TempDir(), "outages.yaml")
	text, err := yaml.Marshal(map[string]any{"rule_files": ruleFiles, "evaluation_interval": "1m", "tests": tests})
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if output, err := exec.CommandContext(t.Context(), promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}
