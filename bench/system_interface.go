package main

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/holdfast-registry/holdfast/registry"
)

// system is a system under test. It implements only the registry methods that the workloads call: a
// process lifecycle and a read.
type system interface {
	registry.Registry
	// Label is its name, version and number of nodes.
	Label() string
	// Memory returns the total memory use of its OS processes, in bytes.
	Memory(ctx context.Context) (uint64, error)
	Close() error
}

// build compiles a binary with the given build flags.
func build(ctx context.Context, binary, pkg string, flags ...string) error {
	arguments := append(append([]string{"build"}, flags...), "-o", binary, pkg)
	if output, err := exec.CommandContext(ctx, "go", arguments...).CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s (run bench from its own directory): %w\n%s", pkg, err, output)
	}
	return nil
}

// disks are the directories for the nodes' data, assigned round-robin.
type disks []string

// dataDir creates the data directory of a node.
func (d disks) dataDir(node int, name string) (string, error) {
	dir := filepath.Join(d[node%len(d)], name)
	return dir, os.MkdirAll(dir, 0o700)
}

// residentMemory returns the resident memory that a Go server reports in its metrics.
func residentMemory(ctx context.Context, url string) (uint64, error) {
	value, err := gauge(ctx, url, "process_resident_memory_bytes")
	return uint64(value), err
}

// gauge reads a metric without labels.
func gauge(ctx context.Context, url, name string) (float64, error) {
	values, err := scrape(ctx, url, name)
	if err != nil {
		return 0, err
	}
	return values[0], nil
}

// scrape reads several metrics at one moment. It adds up the series of each, and takes the sum of a
// histogram.
func scrape(ctx context.Context, url string, names ...string) ([]float64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(response.Body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", url, err)
	}
	values := make([]float64, len(names))
	for i, name := range names {
		family := families[name]
		if family == nil {
			return nil, fmt.Errorf("%s does not have %s", url, name)
		}
		for _, series := range family.Metric {
			// Two of the three are nil and return 0.
			values[i] += series.GetGauge().GetValue() + series.GetCounter().GetValue() + series.GetHistogram().GetSampleSum()
		}
	}
	return values, nil
}

// sizeOf returns the total size of the files under a directory, in bytes.
func sizeOf(dir string) (size uint64) {
	// Files may be deleted during the walk, so unreadable ones are skipped.
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
			size += uint64(info.Size())
		}
		return nil
	})
	return size
}
