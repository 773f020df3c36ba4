package run

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/coverage"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/report"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// The files that checking writes to the run's directory.
const (
	VerdictsFile   = "verdicts.json"
	SituationsFile = "situations.json"
	ReportFile     = "report.html"
)

// Judge checks a history, and writes the verdicts and the report to dir.
func Judge(dir string, config *Config, h *history.History) (*Result, error) {
	w, _ := workload.ByName(config.Workload) // a saved run may name none
	options := check.Options{Nodes: config.Members, Complete: config.Complete, Dir: dir, Locks: w.Locks}
	result := &Result{Config: *config, History: h, Verdicts: check.Judge(h, options), Met: coverage.In(h), Ops: len(h.Ops) + len(h.SDK.Reports)}
	result.Ops += len(h.Failures.Generations) + len(h.Failures.Reads)
	if w.Locks {
		result.Ops += len(h.Holds)
	}
	for _, f := range h.Faults {
		if _, found := check.BrokenBy(f.Name); !found && f.Phase == history.Begin {
			result.Faults++
		}
	}
	return result, result.write(dir)
}

// JudgeAgain checks the history of a saved run.
func JudgeAgain(dir string) (*Result, error) {
	config, err := ReadConfig(dir)
	if err != nil {
		return nil, err
	}
	h, err := history.Read(filepath.Join(dir, history.File))
	if err != nil {
		return nil, err
	}
	return Judge(dir, &config, h)
}

func (r *Result) write(dir string) error {
	verdicts, err := json.MarshalIndent(r.Verdicts, "", "  ")
	if err != nil {
		return err
	}
	situations, err := json.MarshalIndent(r.Met, "", "  ")
	if err != nil {
		return err
	}
	settings, err := json.Marshal(r.Config)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(dir, VerdictsFile), append(verdicts, '\n'), 0o640),
		os.WriteFile(filepath.Join(dir, SituationsFile), append(situations, '\n'), 0o640),
		writeFile(filepath.Join(dir, history.EDNFile), r.History.WriteEDN),
		writeFile(filepath.Join(dir, ReportFile), func(w io.Writer) error { return report.Write(w, settings, r.History, r.Ops, r.Verdicts, r.Met) }),
	)
}

// writeFile streams output that may be too large for memory to a file.
func writeFile(path string, write func(io.Writer) error) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	return errors.Join(write(file), file.Close())
}
