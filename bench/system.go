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

// system is one of those that are compared. Of the registry's methods it has
// the ones that the workloads call: a lifecycle, and a read.
type system interface {
	registry.Registry
	// Label is its name, version and number of nodes.
	Label() string
	// Memory is what its processes occupy together, in bytes.
	Memory(ctx context.Context) (uint64, error)
	// KillLeader ends the leading node as a crash does. Revive starts it again and
	// waits until it is of use.
	KillLeader(ctx context.Context) error
	Revive(ctx context.Context) error
	Close() error
}

// build compiles a program. The flags come first.
func build(ctx context.Context, binary, pkg string, flags ...string) error {
	arguments := append(append([]string{"build"}, flags...), "-o", binary, pkg)
	if output, err := exec.CommandContext(ctx, "go", arguments...).CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s (this program runs in its own directory): %w\n%s", pkg, err, output)
	}
	return nil
}

// disks are the folders that hold the nodes' data, one after the other.
type disks []string

// folder makes the data folder of a node.
func (d disks) folder(node int, name string) (string, error) {
	dir := filepath.Join(d[node%len(d)], name)
	return dir, os.MkdirAll(dir, 0o700)
}

// residentMemory is what a program in Go says that it occupies.
func residentMemory(ctx context.Context, url string) (uint64, error) {
	value, err := gauge(ctx, url, "process_resident_memory_bytes")
	return uint64(value), err
}

// gauge reads a metric without labels.
func gauge(ctx context.Context, url, name string) (float64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(response.Body)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", url, err)
	}
	family := families[name]
	if family == nil {
		return 0, fmt.Errorf("%s does not have %s", url, name)
	}
	// One of the two is nil, and answers 0.
	return family.Metric[0].GetGauge().GetValue() + family.Metric[0].GetCounter().GetValue(), nil
}

// sizeOf is how many bytes the files below a folder take.
func sizeOf(dir string) (size uint64) {
	// A file may go while this looks: what cannot be read does not count.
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
