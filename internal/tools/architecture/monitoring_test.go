//go:build slow

package architecture

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// internal/app/node.TestTheDocumentedMetricsAreThose checks docs/reference/metrics.md against
// running nodes, so these tests check the alerts and the dashboard against that page.

var (
	metricRow    = regexp.MustCompile("(?m)^\\| `(holdfast_[a-z_]+)` \\| (\\w+) \\| ([a-z, ]*?) ?\\|(.*)$")
	metricInUse  = regexp.MustCompile(`\b(?:holdfast|process|go)_[a-z_]+\b`)
	labelMatcher = regexp.MustCompile(`(\w+)\s*(?:=~|!~|!=|=)\s*"`)
	labelList    = regexp.MustCompile(`\bby \(([^)]*)\)`)
	labelShown   = regexp.MustCompile(`\$labels\.(\w+)|\{\{(\w+)\}\}`)
)

type documentedMetric struct {
	labels []string
	alert  bool
}

func documentedMetrics(t *testing.T) map[string]documentedMetric {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs/reference/metrics.md"))
	if err != nil {
		t.Fatal(err)
	}
	metrics := make(map[string]documentedMetric)
	for _, row := range metricRow.FindAllStringSubmatch(string(text), -1) {
		m := documentedMetric{labels: []string{"job", "instance"}, alert: strings.Contains(row[4], "**alert**")}
		m.labels = append(m.labels, strings.FieldsFunc(row[3], func(r rune) bool { return r == ',' || r == ' ' })...)
		metrics[row[1]] = m
		if row[2] == "histogram" {
			m.alert = false
			metrics[row[1]+"_sum"], metrics[row[1]+"_count"] = m, m
			m.labels = append(slices.Clone(m.labels), "le")
			metrics[row[1]+"_bucket"] = m
		}
	}
	if len(metrics) < 40 {
		t.Fatalf("%d metrics were read from docs/reference/metrics.md", len(metrics))
	}
	return metrics
}

// wrongNames returns the undocumented metrics and labels that expr uses. shown holds templates
// that refer to the labels of its result.
func wrongNames(metrics map[string]documentedMetric, expr string, shown ...string) (wrong []string) {
	labels := []string{"job", "instance"}
	for _, name := range metricInUse.FindAllString(expr, -1) {
		m, ok := metrics[name]
		if !ok && strings.HasPrefix(name, "holdfast_") {
			wrong = append(wrong, name)
		}
		labels = append(labels, m.labels...)
	}
	var used []string
	for _, match := range labelMatcher.FindAllStringSubmatch(expr, -1) {
		used = append(used, match[1])
	}
	for _, match := range labelList.FindAllStringSubmatch(expr, -1) {
		used = append(used, strings.FieldsFunc(match[1], func(r rune) bool { return r == ',' || r == ' ' })...)
	}
	for _, text := range shown {
		for _, match := range labelShown.FindAllStringSubmatch(text, -1) {
			used = append(used, match[1]+match[2])
		}
	}
	for _, label := range used {
		if !slices.Contains(labels, label) {
			wrong = append(wrong, "the label "+label)
		}
	}
	return wrong
}

func TestTheAlertsFitTheMetricsAndTheManual(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "deploy/prometheus/alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Labels      struct{ Severity string }
				Annotations struct {
					Summary, Description string
					Runbook              string `yaml:"runbook_url"`
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	metrics, documents, used := documentedMetrics(t), readTree(t, ".md"), ""
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			used += " " + rule.Expr
			if wrong := wrongNames(metrics, rule.Expr, rule.Annotations.Summary, rule.Annotations.Description); len(wrong) > 0 {
				t.Errorf("%s uses unknown metrics or labels: %v", rule.Alert, wrong)
			}
			if rule.Labels.Severity != "warning" && rule.Labels.Severity != "critical" || rule.Annotations.Summary == "" || rule.Annotations.Description == "" {
				t.Errorf("%s lacks a severity, summary or description", rule.Alert)
			}
			page, anchor, _ := strings.Cut(strings.TrimPrefix(rule.Annotations.Runbook, "https://"+module+"/blob/main/"), "#")
			if !anchors(documents[page])[anchor] {
				t.Errorf("%s links to %s, which does not exist", rule.Alert, rule.Annotations.Runbook)
			}
		}
	}
	for name, m := range metrics {
		if m.alert && !strings.Contains(used, name) {
			t.Errorf("docs/reference/metrics.md wants an alert on %s, and there is none", name)
		}
	}
	if got := wrongNames(metrics, `sum by (job, nobody) (rate(holdfast_ready_total{job="a", who="b"}[5m]))`, "{{ $labels.where }}"); len(got) != 4 {
		t.Errorf("want four unknown names, got %q", got)
	}
}

func TestTheDashboardFitsTheMetrics(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "deploy/grafana/holdfast.json"))
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	metrics, expressions := documentedMetrics(t), 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			expressions++
			if wrong := wrongNames(metrics, target.Expr, target.LegendFormat); len(wrong) > 0 {
				t.Errorf("%q uses unknown metrics or labels: %v", panel.Title, wrong)
			}
		}
	}
	if expressions == 0 {
		t.Error("the dashboard has no queries")
	}
}
