package soak

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// smallLimits let a node reach its steady state within the warm-up. The build tag failpoints also
// speeds up retention, but it wraps the log store and the transport, whose goroutines are measured.
var smallLimits = []variant.Edit{
	{File: "cluster/retention.go", Old: "retentionInterval = time.Minute", New: "retentionInterval = time.Second"},
	// A small quota would instead reject jobs whenever a fault delays their deletion.
	{File: "cluster/retention_when_full.go", Old: "health.Share(r.config.Limits.StateBytes,", New: "health.Share(100,"},
	{File: "cluster/internal/watchhub/ring_buffer.go", Old: "windowChanges = 1 << 16", New: "windowChanges = 1 << 10"},
	{File: "cluster/wal/log.go", Old: "fullBytes = 16 << 20", New: "fullBytes = 512 << 10"},
	{File: "internal/app/node/log.go", Old: "recentLogBytes = 1 << 20", New: "recentLogBytes = 16 << 10"},
}

// plantedLeak makes every measure of a node grow.
var plantedLeak = []variant.Edit{
	{File: "internal/app/jobapi/finish.go", Old: "(*pb.FinishJobsResponse, error) {\n", New: "(*pb.FinishJobsResponse, error) {\n\tgo leak()\n"},
	{File: "internal/app/jobapi/leak.go", New: `package jobapi

import (
	"os"
	"slices"
	"time"
)

func leak() {
	dataDir := os.Args[slices.Index(os.Args, "--data-dir")+1]
	file, _ := os.CreateTemp(dataDir, "leak")
	memory := make([]byte, 256<<10)
	for {
		file.WriteAt(memory, 0)
		time.Sleep(time.Hour)
	}
}
`},
}

// buildNode builds the holdfast binary into dir, and returns its path.
func buildNode(ctx context.Context, dir string, leaks bool) (string, error) {
	edits := smallLimits
	if leaks {
		edits = slices.Concat(edits, plantedLeak)
	}
	overlay, err := variant.Overlay(filepath.Join(dir, "overlay"), edits)
	if err != nil {
		return "", err
	}
	return gobuild.Holdfast(ctx, dir, overlay)
}
