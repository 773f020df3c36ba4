//go:build slow

package architecture

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

type panel struct {
	Type, Title string
	Targets     []struct {
		Expr    string
		Instant bool
	}
	FieldConfig struct {
		Defaults struct {
			Thresholds struct {
				Steps []struct {
					Color string
					Value float64
				}
			}
		}
	}
}

// whenGreen returns a query that has a result only while the panel is green.
func (p panel) whenGreen() string {
	query := "(" + strings.ReplaceAll(p.Targets[0].Expr, "$job", "holdfast") + ")"
	steps := p.FieldConfig.Defaults.Thresholds.Steps
	for i, step := range steps {
		if step.Color == "green" {
			query += fmt.Sprintf(" >= %f", step.Value)
		} else if i > 0 && steps[i-1].Color == "green" {
			query += fmt.Sprintf(" < %f", step.Value)
		}
	}
	return query
}

func TestTheDashboardIsGreenOnlyWhileAllIsWell(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "deploy/grafana/holdfast.json"))
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct{ Panels []panel }
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	stats := slices.DeleteFunc(dashboard.Panels, func(p panel) bool { return p.Type != "stat" })
	var all []string
	for _, p := range stats {
		all = append(all, p.Title)
		if !p.Targets[0].Instant {
			t.Errorf("%q needs an instant query, or it keeps showing the last value before an outage", p.Title)
		}
		if p.FieldConfig.Defaults.Thresholds.Steps[0].Color == "green" {
			t.Errorf("%q is green without data, which has the color of the first threshold", p.Title)
		}
	}
	var tests []any
	// Here, want lists the panels that must not be green.
	for _, o := range []outage{
		{name: "nothing"},
		{name: "all nodes are down", series: map[string]string{"up": "0", "*": "_"}, want: all},
		{name: "all targets are gone", series: map[string]string{"up": "_", "*": "_"}, want: all},
		{name: "a node is down", series: map[string]string{"n3 up": "0", "n3 *": "_"}, want: []string{"Ready nodes", "Nodes down"}},
		{name: "two of five voters have no target", series: map[string]string{"holdfast_raft_voters": "5"}, want: []string{"Nodes down"}},
		{name: "no leader", series: map[string]string{"n1 holdfast_raft_leader": "0", "holdfast_ready": "0"}, want: []string{"Leaders", "Ready nodes"}},
		{name: "backups fail", series: map[string]string{"holdfast_backup_timestamp_seconds": "-100000"}, want: []string{"Last backup age"}},
		{name: "the state is full", series: map[string]string{"holdfast_state_bytes": "85"}, want: []string{"State quota usage"}},
		{name: "an alarm", series: map[string]string{`n3 holdfast_watchdog_alarms_total{watchdog="log_append"}`: "1"}, want: []string{"Alarms in the last 24 hours"}},
		{name: "a certificate expires", series: map[string]string{"n3 holdfast_certificate_end_timestamp_seconds": "900000"}, want: []string{"Next certificate expiry"}},
	} {
		var queries []any
		for _, p := range stats {
			var green []any
			if !slices.Contains(o.want, p.Title) {
				green = append(green, map[string]any{"labels": "{}", "value": 1})
			}
			queries = append(queries, map[string]any{"expr": "count(" + p.whenGreen() + ")", "eval_time": fmt.Sprintf("%dm", calm+10), "exp_samples": green})
		}
		tests = append(tests, map[string]any{"name": o.name, "interval": "15s", "input_series": o.inputSeries(), "promql_expr_test": queries})
	}
	runPromtool(t, tests)
}
