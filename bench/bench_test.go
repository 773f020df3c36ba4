package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// What is installed is started for real, and loaded for a moment.
func TestAShortComparison(t *testing.T) {
	page, disk := filepath.Join(t.TempDir(), "bench.html"), t.TempDir()
	// As root, PostgreSQL runs as a user of its own, who has to get there.
	if err := os.Chmod(filepath.Dir(disk), 0o711); err != nil {
		t.Fatal(err)
	}
	o := options{
		disks: []string{disk}, nodes: 3, payload: 256, callers: []int{1, 4}, rounds: 1, time: 200 * time.Millisecond,
		rows: 100, page: page,
	}
	if err := compare(t.Context(), &o); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Holdfast, 3 nodes", "etcd 3", "<polyline", "lifecycles/s, 4 callers"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the page lacks %q", want)
		}
	}
}

func TestAShortComparisonOfJobs(t *testing.T) {
	var out strings.Builder
	o := jobOptions{
		comparisonOptions: comparisonOptions{disks: []string{os.TempDir()}, only: []string{"holdfast", "river", "river-tuned", "asynq"}, rounds: 1},
		handlers:          []int{50}, jobs: 100, size: 100, drain: time.Second, handlerTime: 10 * time.Millisecond, time: 100 * time.Millisecond,
	}
	if err := compareJobs(t.Context(), &o, &out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Holdfast / Holdfast at size 100", "| 50 handlers |", "take 10ms", bulkRow, "90 % load, p99", "through n3"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, out.String())
		}
	}
}
