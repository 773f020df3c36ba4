package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"runtime/debug"
	"runtime/pprof"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxCPUProfile limits the duration of a CPU profile.
const maxCPUProfile = time.Minute

// maxLogLevelTime keeps the conversion to time.Duration from overflowing.
const maxLogLevelTime = 365 * 24 * time.Hour

// SetLogLevel implements registry.Diagnostics.
func (n *Node) SetLogLevel(_ context.Context, level string, forMs uint64) error {
	if n.config.Log == nil {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "node %s is embedded in an application that manages its own logging", n.config.ID)
	}
	during := time.Duration(min(forMs, uint64(maxLogLevelTime.Milliseconds()))) * time.Millisecond
	if err := n.config.Log.SetLevel(level, during); err != nil {
		return err
	}
	n.logger.Debug("debug logging enabled", "for", during)
	return nil
}

// diagnostics maps each of registry.DiagnosticFiles to its writer.
var diagnostics = map[string]func(ctx context.Context, n *Node, cpu time.Duration, w io.Writer) error{
	"log.txt": func(_ context.Context, n *Node, _ time.Duration, w io.Writer) error {
		if n.config.Log == nil {
			return nil
		}
		_, err := w.Write(n.config.Log.Recent())
		return err
	},
	"metrics.txt": func(_ context.Context, n *Node, _ time.Duration, w io.Writer) error {
		families, err := n.metrics.Gather()
		for _, family := range families {
			_, failed := expfmt.MetricFamilyToText(w, family)
			err = errors.Join(err, failed)
		}
		return err
	},
	"config.json": func(_ context.Context, n *Node, _ time.Duration, w io.Writer) error {
		out := json.NewEncoder(w)
		out.SetIndent("", "  ")
		return out.Encode(n.config.Settings)
	},
	"build.txt": func(_ context.Context, _ *Node, _ time.Duration, w io.Writer) error {
		info, ok := debug.ReadBuildInfo()
		if !ok {
			return errors.New("the binary has no build information")
		}
		_, err := io.WriteString(w, info.String())
		return err
	},
	// debug=2 has more detail, but stops the world until it is written.
	"goroutines.txt": func(_ context.Context, _ *Node, _ time.Duration, w io.Writer) error {
		return pprof.Lookup("goroutine").WriteTo(w, 1)
	},
	"heap.pprof": func(_ context.Context, _ *Node, _ time.Duration, w io.Writer) error {
		return pprof.Lookup("heap").WriteTo(w, 0)
	},
	"cpu.pprof": func(ctx context.Context, _ *Node, cpu time.Duration, w io.Writer) error {
		cpuProfiles.Lock()
		defer cpuProfiles.Unlock()
		if err := pprof.StartCPUProfile(w); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
		if !retry.Sleep(ctx, min(cpu, maxCPUProfile)) {
			return ctx.Err()
		}
		return nil
	},
}

// cpuProfiles serializes CPU profiles: Go allows one per process, which may run several nodes.
var cpuProfiles sync.Mutex

// Diagnose implements registry.Diagnostics.
func (n *Node) Diagnose(ctx context.Context, file string, cpuMs uint64) ([]byte, error) {
	write, ok := diagnostics[file]
	if !ok {
		return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "file"}, "node %s does not support the diagnostic file %q", n.config.ID, rules.CutText(file, 64))
	}
	var data bytes.Buffer
	if err := write(ctx, n, time.Duration(min(cpuMs, uint64(maxCPUProfile.Milliseconds())))*time.Millisecond, &data); err != nil {
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "node %s failed to collect %s: %v", n.config.ID, file, err)
	}
	return data.Bytes(), nil
}
