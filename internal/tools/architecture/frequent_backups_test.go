//go:build slow

package architecture

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// fiveMinuteSettings returns the code block of the manual that begins with the given comment.
// deploy/check has systemd verify the two blocks for its units.
func fiveMinuteSettings(t *testing.T, comment string) string {
	t.Helper()
	page := readDeployFile(t, "../docs/operations/backup-and-restore.md")
	match := regexp.MustCompile("(?s)\n# " + regexp.QuoteMeta(comment) + "\n(.*?)```").FindStringSubmatch(page)
	if match == nil {
		t.Fatalf("the manual has no block for %s", comment)
	}
	return match[1]
}

func TestChart_FiveMinuteBackupsMatchSystemd(t *testing.T) {
	var values struct{ Backup map[string]any }
	if err := yaml.Unmarshal([]byte(fiveMinuteSettings(t, "values.yaml")), &values); err != nil {
		t.Fatal(err)
	}
	backup, err := json.Marshal(values.Backup)
	if err != nil {
		t.Fatal(err)
	}
	manifest, stderr := renderChart(t, "backup="+string(backup))
	if manifest == "" || strings.Contains(manifest, "WARNING") {
		t.Fatalf("the chart objects to the values: %s%s", stderr, manifest)
	}
	const job = "CronJob/holdfast-backup.spec.jobTemplate.spec."
	got := parseManifest(t, manifest)
	if schedule := got["CronJob/holdfast-backup.spec.schedule"]; schedule != "*/5 * * * *" {
		t.Errorf("the schedule is %v", schedule)
	}
	deadline := got[job+"activeDeadlineSeconds"].(int)
	if deadline >= 5*60 {
		t.Errorf("a stuck backup runs for %d s, and blocks the next", deadline)
	}

	units := fiveMinuteSettings(t, "systemctl edit holdfast-backup.timer") + fiveMinuteSettings(t, "systemctl edit holdfast-backup.service")
	// Without an empty assignment, a drop-in adds to the unit's schedule or command.
	for _, want := range []string{
		"OnCalendar=\nOnCalendar=*:0/5",
		fmt.Sprint("ExecStart=\nExecStart=holdfast backup save /var/lib/holdfast-backup --keep ", got[job+"template.spec.containers.backup.args.4"]),
		fmt.Sprint("TimeoutStartSec=", deadline),
	} {
		if !strings.Contains(units, want+"\n") {
			t.Errorf("the drop-ins lack %q:\n%s", want, units)
		}
	}
}

func TestTheAlertsOfEachOutage_FiveMinuteBackups(t *testing.T) {
	rules := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(rules, []byte(fiveMinuteSettings(t, "A rule file for Prometheus")), 0o600); err != nil {
		t.Fatal(err)
	}
	firing := []any{map[string]any{"labels": "{}", "value": 1}}
	var tests []any
	for _, test := range []struct {
		// timestamps has a sample for each minute, from the node that serves the backups.
		name, timestamps string
		want             []any
	}{
		{"all succeed", "0x4 300x4 600x4 900x4 1200x4", nil},
		{"one fails", "0x4 300x4 600x14", nil},
		{"they keep failing", "0x4 300x19", firing},
		{"the node of the last backup is down", "0x4 300x4 600x4 900x3 stale", nil},
	} {
		tests = append(tests, map[string]any{
			"name": test.name, "interval": "1m",
			"input_series": []map[string]string{
				{"series": `holdfast_backup_timestamp_seconds{job="holdfast",instance="n1"}`, "values": test.timestamps},
				{"series": `holdfast_backup_timestamp_seconds{job="holdfast",instance="n2"}`, "values": "0x24"},
			},
			"promql_expr_test": []any{map[string]any{"expr": `count(ALERTS{alertstate="firing"})`, "eval_time": "21m", "exp_samples": test.want}},
		})
	}
	runPromtool(t, tests, rules)
}
