// Package simulate builds the simulation of package simtest, and runs each seed in a process of its own.
// See docs/design/simulated-time.md.
package simulate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/internal/runtimeoverlay"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// Simulator is a build of the simulation.
type Simulator struct {
	// Unrepeatable omits the runtime overlay.
	Unrepeatable bool
	// Mutant is the bug to add. A build with any mutant can run all of them.
	Mutant string
	// Platform has the commit, the Go version and the CPU, to which a seed belongs. Prepare sets it.
	Platform string

	root, binary string
	edits        []variant.Edit
}

// Prepare checks the toolchain, and collects the edits.
func (s *Simulator) Prepare(ctx context.Context) error {
	toolchain, err := runtimeoverlay.Installed(ctx)
	if err != nil {
		return err
	}
	s.root = filepath.Dir(toolchain.GOMOD)
	if _, err := os.Stat(filepath.Join(s.root, "jepsen", "simtest")); err != nil {
		return errors.New("the simulation is built from source: run this command inside a clone of Holdfast")
	}
	s.Platform = fmt.Sprintf("commit %s, %s %s/%s, %s", commit(ctx), toolchain.GOVERSION, toolchain.GOOS, toolchain.GOARCH, cpuModel())
	if !s.Unrepeatable {
		if err := toolchain.Check(); err != nil {
			return fmt.Errorf("%w\nOr add --unrepeatable, which runs without a hash", err)
		}
		if s.edits, err = toolchain.Edits(); err != nil {
			return s.editError(err)
		}
	}
	if s.Mutant != "" {
		s.edits = append(s.edits, mutantEdits()...)
	}
	return nil
}

func (s *Simulator) editError(err error) error {
	if s.Unrepeatable {
		return err
	}
	return fmt.Errorf("%w\nPort the edit as docs/design/runtime-overlay.md describes, or add --unrepeatable", err)
}

// Build writes the binary into an empty directory. Prepare must have succeeded.
func (s *Simulator) Build(ctx context.Context, dir string) error {
	overlay, err := variant.Overlay(dir, s.edits)
	if err != nil {
		return s.editError(err)
	}
	s.binary = filepath.Join(dir, "simulation.test")
	tags, env := "-tags=slow", os.Environ()
	if !s.Unrepeatable {
		// The caller's flags, such as -race or -buildmode=pie, would change the run.
		tags += ",repeatable"
		env = append(env, "GOFLAGS=-trimpath -buildvcs=false -gcflags=all=-dwarf=false -ldflags=-w",
			"CGO_ENABLED=0", "GOWORK=off", "GOEXPERIMENT=", "GOAMD64=v1", "GOFIPS140=off", "GOGC=400")
	}
	build := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", tags, overlay, "-o", s.binary, "./jepsen/simtest")
	build.Dir = s.root
	build.Env = append(env, "GOTMPDIR="+dir)
	build.WaitDelay = time.Second
	if output, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the simulation: %w\n%s", err, output)
	}
	return nil
}

func commit(ctx context.Context) string {
	name, err := exec.CommandContext(ctx, "git", "describe", "--always", "--exclude=*", "--abbrev=12", "--dirty= with uncommitted changes").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(name))
}

func cpuModel() string {
	info, _ := os.ReadFile("/proc/cpuinfo") // other systems have none
	if found := regexp.MustCompile(`(?m)^(?:model name|CPU part)\s*: (.*)$`).FindSubmatch(info); found != nil {
		return "CPU " + string(found[1])
	}
	return "unknown CPU"
}
