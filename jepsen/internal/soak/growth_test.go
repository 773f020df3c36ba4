//go:build slow

package soak

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestGrows(t *testing.T) {
	for _, test := range []struct {
		name  string
		value func(i int) int
		want  bool
	}{
		{"constant", func(int) int { return 0 }, false},
		{"falling", func(i int) int { return -i }, false},
		{"within the tolerance", func(i int) int { return i / 5 }, false},
		{"sawtooth", func(i int) int { return i % 17 * 100 }, false},
		{"sawtooth as long as a quarter", func(i int) int { return i % 26 * 100 }, false},
		{"spike at the end", func(i int) int { return i / 90 * 1000 }, false},
		{"cache that fills", func(i int) int { return min(i, 40) * 5 }, false},
		{"large leak that stops", func(i int) int { return min(i, 40) * 100 }, true},
		{"steady leak", func(i int) int { return i / 2 }, true},
		{"leak under a sawtooth", func(i int) int { return i + i%7*10 }, true},
		{"leak at each fault", func(i int) int { return i / 30 * 15 }, true},
		{"leak that begins late", func(i int) int { return max(0, i-60) * 2 }, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			var values []float64
			for i := range 100 {
				values = append(values, float64(1000+test.value(i)))
			}
			if got := grows(values, 20); got != test.want {
				t.Errorf("grows = %v, want %v", got, test.want)
			}
		})
	}
}

// steadyRun has a sample for each of 30 minutes, and grows only during its warm-up.
func steadyRun() *Result {
	r := &Result{Options: Options{WarmUp: 14 * time.Minute}, Faults: []Fault{{Detail: "<b>fault"}}, DeletedEarly: true}
	for minute := 1; minute <= 30; minute++ {
		r.Samples = append(r.Samples, Sample{
			At:    time.Duration(minute) * time.Minute,
			Usage: map[string]measures{"n1": {goroutines: float64(min(minute/14, 1) * 100)}},
			Steps: map[string]int{"go-worker1": 1, "python-worker1": 1, "typescript-worker1": 1},
		})
	}
	return r
}

func TestConclude(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*Result)
		ended  error
		// banner is the class and the beginning of the report's verdict.
		banner string
	}{
		{name: "steady", banner: `good">No violation`},
		{name: "violation", ended: violation("<lost>"), banner: `bad">violation: &lt;lost&gt;`},
		{name: "interrupted", ended: errors.New("interrupt"), banner: `open">Inconclusive: interrupt`},
		{name: "growth", change: func(r *Result) { r.Options.WarmUp = 0 }, banner: `bad">growth: n1 goroutines: from 0 to 100`},
		{name: "no samples", change: func(r *Result) { r.Samples = nil }, banner: `open">Inconclusive: the run is too short`},
		{name: "few samples", change: func(r *Result) { r.Samples = r.Samples[20:] }, banner: `open">Inconclusive: the run is too short`},
		{name: "no fault", change: func(r *Result) { r.Faults = nil }, banner: `open">Inconclusive: no fault`},
		{name: "no early deletion", change: func(r *Result) { r.DeletedEarly = false }, banner: `open">Inconclusive: no job was deleted`},
		{name: "few minutes", banner: `open">Inconclusive: the run is too short`, change: func(r *Result) {
			r.Options.WarmUp /= 2
			for i := range r.Samples {
				r.Samples[i].At /= 2
			}
		}},
		{name: "idle worker", banner: `open">Inconclusive: python-worker1 was idle`, change: func(r *Result) {
			for _, sample := range r.Samples[20:] {
				delete(sample.Steps, "python-worker1")
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			result := steadyRun()
			if test.change != nil {
				test.change(result)
			}
			result.conclude(test.ended)
			dir := t.TempDir()
			must(t, result.write(dir))
			page, err := os.ReadFile(filepath.Join(dir, ReportFile))
			must(t, err)
			if !strings.Contains(string(page), test.banner) {
				t.Errorf("the report lacks %s: failures %q, inconclusive %q", test.banner, result.Failures, result.Inconclusive)
			}
			for _, text := range []string{"NaN", "ZgotmplZ", "<b>fault"} {
				if strings.Contains(string(page), text) {
					t.Errorf("the report contains %q", text)
				}
			}
		})
	}
}
