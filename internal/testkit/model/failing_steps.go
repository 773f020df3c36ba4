package model

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/registry"
)

// The replay keys of spec 9.2 that change a record.
var (
	countedKey = regexp.MustCompile(`(?s)^work\.step:0*[1-9]\d*:(.+)$`)
	outcomeKey = regexp.MustCompile(`(?s)^work\.outcome:(.+)$`)
	retryKey   = regexp.MustCompile(`(?s)^work\.retry:0*[1-9]\d*:(.+)$`)
)

// showEntry models spec 9.8: what a new event changes in the failing steps and the warnings.
func (s *State) showEntry(p *Process, e registry.ProcessEvent) {
	if !s.ShowsSteps || e.EventType != "work.step" {
		return
	}
	var entry struct {
		Kind     string
		Attempts uint64
		Error    *struct{ Code, Message string }
	}
	hasError := json.Unmarshal(e.Payload, &entry) == nil && entry.Error != nil
	runs := &p.Runs
	if key := countedKey.FindStringSubmatch(e.ReplayKey); key != nil {
		p.settle(key[1])
	} else if key := outcomeKey.FindStringSubmatch(e.ReplayKey); key != nil {
		p.settle(displayed(key[1]))
	} else if key := retryKey.FindStringSubmatch(e.ReplayKey); key != nil && hasError && entry.Kind == "retry" && p.State == registry.StateRunning {
		failure := registry.StepFailure{
			Step: displayed(key[1]), Code: firstBytes(entry.Error.Code, 256), Message: firstBytes(entry.Error.Message, 256),
			Attempts: entry.Attempts, AtMs: s.ClockMs,
		}
		others := slices.DeleteFunc(slices.Clone(runs.FailingSteps), func(f registry.StepFailure) bool { return f.Step == failure.Step })
		runs.FailingSteps = append(others, failure)[max(0, len(others)-7):]
	} else if strings.HasPrefix(e.ReplayKey, "work.note:") && hasError && entry.Error.Message != "" && (entry.Kind == "skipped" || entry.Kind == "warning") {
		runs.Warnings = append(slices.Clone(runs.Warnings), firstBytes(entry.Error.Message, 512))[max(0, len(runs.Warnings)-3):]
	}
}

// settle removes the step that got its outcome, and the steps inside it.
func (p *Process) settle(path string) {
	p.Runs.FailingSteps = slices.DeleteFunc(slices.Clone(p.Runs.FailingSteps), func(f registry.StepFailure) bool {
		return strings.HasPrefix(f.Step+"/", path+"/")
	})
	if len(p.Runs.FailingSteps) == 0 {
		p.Runs.FailingSteps = nil
	}
}

// displayed is the display form of a stored path. See spec 9.1.
func displayed(path string) string {
	return strings.ReplaceAll(strings.ReplaceAll(path, "%2F", "/"), "%25", "%")
}

// firstBytes truncates a text at a character boundary.
func firstBytes(text string, limit int) string {
	for len(text) > limit {
		_, size := utf8.DecodeLastRuneInString(text)
		text = text[:len(text)-size]
	}
	return text
}

// epoch returns the epoch (spec 9.3) of the current generation.
func (p *Process) epoch() uint64 {
	switch n := len(p.PastLives); {
	case n == 0:
		return p.Life
	case p.PastLives[n-1].Epoch != 0:
		return p.PastLives[n-1].Epoch
	}
	return p.PastLives[0].Life
}
