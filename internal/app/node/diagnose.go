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

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxCPUProfile bounds the profile of the processor.
const maxCPUProfile = time.Minute

// maxLogLevelTime keeps a time in milliseconds a valid duration.
const maxLogLevelTime = 365 * 24 * time.Hour

// SetLogLevel implements registry.Diagnostics.
func (n *Node) SetLogLevel(_ context.Context, level string, forMs uint64) error {
	if n.config.Log == nil {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "node %s is part of another program, which keeps its log", n.config.ID)
	}
	during := time.Duration(min(forMs, uint64(maxLogLevelTime.Milliseconds()))) * time.Millisecond
	if err := n.config.Log.SetLevel(level, during); err != nil {
		return err
	}
	n.logger.Debug("debug lines are logged from here on", "for", during)
	return nil
}

// diagnostics write the files of registry.DiagnosticFiles.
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
			return errors.New("the program was built without this")
		}
		_, err := io.WriteString(w, info.String())
		return err
	},
	// The long form has more, and stops the program until all of it is written.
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
		enough := time.NewTimer(min(cpu, maxCPUProfile))
		defer enough.Stop()
		select {
		case <-enough.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	},
}

// cpuProfiles: a program makes one at a time, and may have several nodes.
var cpuProfiles sync.Mutex

// Diagnose implements registry.Diagnostics.
func (n *Node) Diagnose(ctx context.Context, file string, cpuMs uint64) ([]byte, error) {
	write, ok := diagnostics[file]
	if !ok {
		return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "file"}, "this version of node %s has no file %q", n.config.ID, rules.CutText(file, 64))
	}
	var data bytes.Buffer
	if err := write(ctx, n, time.Duration(min(cpuMs, uint64(maxCPUProfile.Milliseconds())))*time.Millisecond, &data); err != nil {
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "node %s cannot write %s now: %v", n.config.ID, file, err)
	}
	return data.Bytes(), nil
}
