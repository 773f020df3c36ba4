package soak

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// minMeasuredTime is how long a run must last after its warm-up to pass.
const minMeasuredTime = 10 * time.Minute

// Result is the outcome of a run. The run has passed if it has no failures, and is not inconclusive.
type Result struct {
	Options Options `json:"options"`
	// Failures describes the violation, if any, and each measure that grows.
	Failures []string `json:"failures"`
	// Inconclusive says why the absence of failures proves too little.
	Inconclusive string   `json:"inconclusive"`
	Workflows    int      `json:"workflows"`
	Backups      int      `json:"backups"`
	Trends       []Trend  `json:"trends"`
	Faults       []Fault  `json:"faults"`
	Samples      []Sample `json:"samples"`
	// DeletedEarly means that a leader has deleted jobs to make room.
	DeletedEarly bool `json:"deleted_early"`
}

// Fault lasts from its injection until the cluster has recovered.
type Fault struct {
	Detail string        `json:"detail"`
	From   time.Duration `json:"from_ns"`
	To     time.Duration `json:"to_ns"`
}

// Trend has the medians of one measure in the first and last quarters.
type Trend struct {
	Source  string  `json:"source"`
	Measure string  `json:"measure"`
	First   float64 `json:"first"`
	Last    float64 `json:"last"`
	Grows   bool    `json:"grows"`
}

func (t Trend) String() string {
	return fmt.Sprintf("%s %s: from %s to %s", t.Source, t.Measure, format(t.Measure, t.First), format(t.Measure, t.Last))
}

// conclude sets the verdict. ended is the error that has ended the run early, or nil.
func (r *Result) conclude(ended error) {
	r.Failures = nil
	r.Inconclusive = r.missingEvidence()
	if errors.Is(ended, errViolation) {
		r.Failures = append(r.Failures, ended.Error())
	} else if ended != nil {
		r.Inconclusive = ended.Error()
	}
	r.Trends = trends(r.afterWarmUp())
	for _, trend := range r.Trends {
		if trend.Grows {
			r.Failures = append(r.Failures, "growth: "+trend.String())
		}
	}
}

func (r *Result) afterWarmUp() []Sample {
	return slices.DeleteFunc(slices.Clone(r.Samples), func(sample Sample) bool { return sample.At < r.Options.WarmUp })
}

func (r *Result) missingEvidence() string {
	samples := r.afterWarmUp()
	if len(samples) < minSamples || samples[len(samples)-1].At-r.Options.WarmUp < minMeasuredTime {
		return fmt.Sprintf("the run is too short to rule out growth, which takes %v and %d samples after the warm-up: raise --time", minMeasuredTime, minSamples)
	}
	if len(r.Faults) == 0 {
		return "no fault was injected: lower --fault-every"
	}
	if !r.DeletedEarly {
		return "no job was deleted to make room: read the nodes' logs"
	}
	for _, language := range languages {
		worker := measuredWorker(language)
		if !slices.ContainsFunc(quarter(samples, 3), func(sample Sample) bool { return sample.Steps[worker] > 0 }) {
			return worker + " was idle in the last quarter: read its log, or raise --rate"
		}
	}
	return ""
}

func trends(samples []Sample) (all []Trend) {
	if len(samples) < minSamples {
		return nil
	}
	forEachMeasure(samples[0], func(source, measure string) {
		var values []float64
		for _, sample := range samples {
			values = append(values, sample.Usage[source][measure])
		}
		all = append(all, Trend{
			Source: source, Measure: measure, Grows: grows(values, tolerance(measure)),
			First: median(quarter(values, 0)), Last: median(quarter(values, 3)),
		})
	})
	return all
}

func forEachMeasure(sample Sample, visit func(source, measure string)) {
	for _, source := range slices.Sorted(maps.Keys(sample.Usage)) {
		for _, measure := range slices.Sorted(maps.Keys(sample.Usage[source])) {
			visit(source, measure)
		}
	}
}
