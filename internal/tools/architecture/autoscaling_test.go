//go:build slow

package architecture

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var promqlBlock = regexp.MustCompile("(?ms)^```promql\n(.*?)^```$")

// queueSample is what one node exports: holdfast_ready, and holdfast_work for the kind "greet".
type queueSample struct {
	nodeReady               int
	ready, running, waiting int
}

// series returns the sample in the format of promtool, along with a busy kind that must not count.
func (s queueSample) series(job, node string) []map[string]string {
	gauge := func(name, labels string, value int) map[string]string {
		return map[string]string{"series": fmt.Sprintf("%s{job=%q,instance=%q%s}", name, job, node, labels), "values": fmt.Sprint(value)}
	}
	all := []map[string]string{
		gauge("holdfast_ready", "", s.nodeReady),
		gauge("holdfast_work", `,kind="email",state="ready"`, 5000),
	}
	// A node exports no series for a kind without unfinished jobs.
	if s.ready+s.running+s.waiting > 0 {
		all = append(all,
			gauge("holdfast_work", `,kind="greet",state="ready"`, s.ready),
			gauge("holdfast_work", `,kind="greet",state="running"`, s.running),
			gauge("holdfast_work", `,kind="greet",state="waiting"`, s.waiting))
	}
	return all
}

// TestAutoscalingQuery evaluates the query of the guide to jobs and workers with promtool.
func TestAutoscalingQuery(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs/guides/jobs-and-workers.md"))
	if err != nil {
		t.Fatal(err)
	}
	blocks := promqlBlock.FindAllStringSubmatch(string(page), -1)
	if len(blocks) != 1 {
		t.Fatalf("the guide has %d PromQL queries, want 1", len(blocks))
	}
	query := strings.TrimSpace(blocks[0][1])
	if wrong := wrongNames(documentedMetrics(t), query); len(wrong) > 0 {
		t.Errorf("the query uses unknown metrics or labels: %v", wrong)
	}

	const empty = -1 // the query has no result
	var (
		busy     = queueSample{nodeReady: 1, ready: 30, running: 10, waiting: 200}
		lagging  = queueSample{nodeReady: 1, ready: 31, running: 8, waiting: 200}
		waiting  = queueSample{nodeReady: 1, waiting: 200}
		idle     = queueSample{nodeReady: 1}
		isolated = queueSample{ready: 900, running: 10}
	)
	for _, c := range []struct {
		name  string
		nodes []queueSample
		want  int
	}{
		{"three replicas count once", []queueSample{busy, busy, busy}, 40},
		{"states of different nodes are not mixed", []queueSample{busy, lagging, busy}, 40},
		{"a node is down", []queueSample{busy, busy}, 40},
		{"an isolated node has an old backlog", []queueSample{busy, busy, isolated}, 40},
		{"only an isolated node has jobs", []queueSample{idle, idle, isolated}, 0},
		{"all jobs are waiting", []queueSample{waiting, waiting, waiting}, 0},
		{"the kind has no jobs", []queueSample{idle, idle, idle}, 0},
		{"there is no leader", []queueSample{isolated, isolated, isolated}, empty},
		{"all nodes are down", nil, empty},
	} {
		// The same Prometheus also scrapes another cluster, under another job.
		series := queueSample{nodeReady: 1, ready: 7000}.series("staging", "n1")
		for i, node := range c.nodes {
			series = append(series, node.series("holdfast", fmt.Sprint("n", i+1))...)
		}
		var samples []any
		if c.want != empty {
			samples = append(samples, map[string]any{"labels": "{}", "value": c.want})
		}
		t.Run(c.name, func(t *testing.T) {
			check := map[string]any{"expr": query, "eval_time": "0s", "exp_samples": samples}
			runPromtool(t, []any{map[string]any{"interval": "15s", "input_series": series, "promql_expr_test": []any{check}}})
		})
	}
}
