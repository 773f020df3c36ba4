package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// measures are the values of one source, such as a worker, by name.
type measures map[string]float64

// The names of measures. The SDKs' workers add their equivalents of goroutines.
const (
	liveHeap    = "live heap"
	goroutines  = "goroutines"
	descriptors = "descriptors"
	dataDir     = "data directory"
	stepRows    = "rows of SQL steps"
)

// Sample is what was measured at the end of a round.
type Sample struct {
	At time.Duration `json:"at_ns"`
	// Usage has the measures that must not grow, by source.
	Usage map[string]measures `json:"usage"`
	// LatencyMs has the round's percentiles, and Steps its SQL steps by worker.
	LatencyMs measures       `json:"latency_ms"`
	Steps     map[string]int `json:"steps"`
}

func (s *soak) takeSample(ctx context.Context) error {
	usage, err := s.measureUsage(ctx)
	if err != nil {
		return err
	}
	round := s.ledger.takeActivity()
	sample := Sample{At: s.elapsed(), Usage: usage, LatencyMs: measures{}, Steps: round.steps}
	for name, latencies := range map[string][]float64{"submit": round.submitMs, "workflow": round.workflowMs} {
		if len(latencies) > 0 {
			sample.LatencyMs[name+" latency, median"] = quantile(latencies, 0.5)
			sample.LatencyMs[name+" latency, p99"] = quantile(latencies, 0.99)
		}
	}
	s.result.Samples = append(s.result.Samples, sample)
	s.result.Workflows += len(round.workflowMs)
	id := s.cluster.Node(measuredNode).ID
	s.logf("%d workflows checked; %s has %s of live heap, %.0f goroutines and %.0f descriptors",
		s.result.Workflows, id, format(liveHeap, usage[id][liveHeap]), usage[id][goroutines], usage[id][descriptors])
	return nil
}

func (s *soak) measureUsage(ctx context.Context) (usage map[string]measures, err error) {
	var rows float64
	if err := s.database.QueryRowContext(ctx, "SELECT count(*) FROM holdfast_steps").Scan(&rows); err != nil {
		return nil, err
	}
	usage = map[string]measures{"postgres": {stepRows: rows}}
	for _, worker := range s.measuredWorkers {
		if usage[worker.name], err = worker.measure(ctx); err != nil {
			return nil, err
		}
	}
	for _, node := range s.cluster.Nodes() {
		size, err := directorySize(node.DataDir)
		if err != nil {
			return nil, err
		}
		usage[node.ID] = measures{dataDir: float64(size)}
	}
	id := s.cluster.Node(measuredNode).ID
	return usage, s.insist(ctx, "measure "+id, func(ctx context.Context) error { return s.measureNode(ctx, usage[id]) })
}

// nodeMeasures says where a node reports each measure.
var nodeMeasures = []struct {
	name, path string
	pattern    *regexp.Regexp
}{
	{liveHeap, "/debug/pprof/heap?gc=1&debug=1", regexp.MustCompile(`\n# HeapAlloc = (\d+)`)},
	{goroutines, "/metrics", regexp.MustCompile(`\ngo_goroutines (\S+)`)},
	{descriptors, "/metrics", regexp.MustCompile(`\nprocess_open_fds (\S+)`)},
}

func (s *soak) measureNode(ctx context.Context, into measures) error {
	node := s.cluster.Node(measuredNode)
	// This is also the first of the two collections that it takes to empty a sync.Pool.
	profile, err := s.getFromNode(ctx, node, "/debug/pprof/heap?gc=1")
	if err != nil {
		return err
	}
	for _, measure := range nodeMeasures {
		page, err := s.getFromNode(ctx, node, measure.path)
		if err != nil {
			return err
		}
		match := measure.pattern.FindSubmatch(page)
		if match == nil {
			return fmt.Errorf("%s does not report the %s", measure.path, measure.name)
		}
		if into[measure.name], err = strconv.ParseFloat(string(match[1]), 64); err != nil {
			return err
		}
	}
	name := "heap-last.pprof"
	if len(s.result.afterWarmUp()) == 0 {
		name = "heap-first.pprof"
	}
	return os.WriteFile(filepath.Join(s.Dir, name), profile, 0o600)
}

func (s *soak) getFromNode(ctx context.Context, node *localcluster.Node, path string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+node.HTTPAddr+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := s.https.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", path, response.Status)
	}
	return io.ReadAll(response.Body)
}

func directorySize(dir string) (size int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the node has just deleted a snapshot or a segment
		}
		if err == nil {
			size += info.Size()
		}
		return err
	})
	return size, err
}
