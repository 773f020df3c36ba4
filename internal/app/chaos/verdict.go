package chaos

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/junit"
)

// Level says what a finding means for the exit code.
type Level string

// Only LevelFault fails a run.
const (
	LevelFault    Level = "fault"
	LevelAccepted Level = "accepted"
	LevelNote     Level = "note"
)

// Check is the name of a check. Users list these names in their --accept files.
type Check string

// The checks that can fail.
const (
	checkPaidTwice      Check = "paid-twice"
	checkNoKey          Check = "no-key"
	checkNotPaid        Check = "not-paid"
	checkSubmittedTwice Check = "submitted-twice"
	checkLost           Check = "lost"
	checkNotEnded       Check = "not-ended"
	checkEndedTwice     Check = "ended-twice"
	checkFailed         Check = "failed"
	checkResultDiffers  Check = "result-differs"
	checkLateWrite      Check = "late-write"
	checkWentOn         Check = "went-on"
	checkHangs          Check = "hangs"
	checkDiverged       Check = "diverged"
	checkReplayTimeout  Check = "replay-timeout"
	checkNoToken        Check = "no-token"
	checkFewerLocks     Check = "fewer-locks"
	checkInvariant      Check = "invariant"
)

var jobChecks = []Check{
	checkPaidTwice, checkNoKey, checkNotPaid, checkSubmittedTwice, checkLost, checkNotEnded, checkEndedTwice, checkFailed,
	checkResultDiffers, checkLateWrite, checkWentOn, checkHangs, checkDiverged, checkReplayTimeout,
}

var faultChecks = append(slices.Clone(jobChecks), checkNoToken, checkFewerLocks, checkInvariant)

// checks returns those that can fail in a run.
func (o *Options) checks() []Check {
	checks := slices.Clone(jobChecks)
	if o.Locks {
		checks = []Check{checkNoToken, checkWentOn, checkHangs, checkFewerLocks}
	}
	if o.Check != nil {
		checks = append(checks, checkInvariant)
	}
	return checks
}

// The subjects of notes that never fail.
const (
	checkBeganAgain Check = "began-again"
	checkStandstill Check = "standstill"
	checkExit       Check = "exit"
	checkCoverage   Check = "coverage"
)

// Finding is one thing that a run has shown.
type Finding struct {
	Level   Level  `json:"level"`
	Check   Check  `json:"check"`
	Subject string `json:"subject"`
	// Kind is that of the job, if the finding is about one.
	Kind string `json:"kind,omitempty"`
	Text string `json:"text"`
	// Details has several lines: the output of --check, and the faults of its round.
	Details string `json:"details,omitempty"`
	// Round is 0 for the round without faults, and for a note about all rounds. AtMs counts from the
	// start of the run.
	Round int   `json:"round"`
	AtMs  int64 `json:"at_ms,omitempty"`
	// WithoutFaults: the round without faults has this too, so no fault is to blame.
	WithoutFaults bool `json:"without_faults,omitempty"`
	// NotKnown: the run has no evidence for the check.
	NotKnown bool `json:"not_known,omitempty"`
}

// Verdict is the result of a run.
type Verdict struct {
	// Jobs, Rounds and Faults are counted without the first round.
	Jobs     int       `json:"jobs"`
	Rounds   int       `json:"rounds"`
	Faults   int       `json:"faults"`
	Findings []Finding `json:"findings"`
	Seed     uint64    `json:"seed"`
	Seconds  float64   `json:"seconds"`
	// Stopped: a signal has ended the run before its time.
	Stopped bool `json:"stopped,omitempty"`
	// Report is the path of the page.
	Report string `json:"report"`
	// Locks counts the locks of the first round. It is 0 in a run with jobs.
	Locks int `json:"locks,omitempty"`

	checks []Check
}

// Failed reports whether any check found a violation that is not listed as accepted.
func (v *Verdict) Failed() bool {
	return slices.ContainsFunc(v.Findings, func(f Finding) bool { return f.Level == LevelFault })
}

// Headline is the first line of the result.
func (v *Verdict) Headline() string {
	baseline := "passed"
	if slices.ContainsFunc(v.Findings, func(f Finding) bool { return f.WithoutFaults }) {
		baseline = "also failed"
	}
	tested := counted(v.Jobs, "job")
	if v.Locks > 0 {
		tested = counted(v.Locks, "lock")
	}
	return fmt.Sprintf("%s, %s injected; fault-free baseline: %s", tested, counted(v.Faults, "fault"), baseline)
}

// Line is a finding for people.
type Line struct{ Level, Subject, Text string }

// Lines has one line for the findings of a check about one kind: the first, and how many follow.
func (v *Verdict) Lines() (lines []Line) {
	type group struct {
		level    Level
		check    Check
		kind     string
		notKnown bool
	}
	sizes := make(map[group]int)
	for _, f := range v.Findings {
		sizes[group{f.Level, f.Check, f.Kind, f.NotKnown}]++
	}
	for _, f := range v.Findings {
		g, line := group{f.Level, f.Check, f.Kind, f.NotKnown}, f.line()
		if size := sizes[g]; f.Kind != "" {
			if size == 0 {
				continue
			}
			sizes[g] = 0
			if size > 1 {
				line.Text += fmt.Sprintf(" (%d similar)", size-1)
			}
		}
		lines = append(lines, line)
	}
	return lines
}

func (f Finding) line() Line {
	line := Line{string(f.Level), f.Subject, f.Text}
	if f.WithoutFaults {
		line.Text += "; also in the baseline"
	}
	if f.Level != LevelNote {
		line.Text += " [" + string(f.Check) + "]"
	}
	if f.Level == LevelFault {
		line.Level = "FAULT"
	}
	return line
}

// Cases returns a JUnit case for each check that can fail, and one for the run's coverage. A check
// without evidence is skipped, not passed.
func (v *Verdict) Cases() (cases []junit.Case) {
	for _, check := range append(slices.Clone(v.checks), checkCoverage) {
		c := junit.Case{Name: string(check)}
		var all strings.Builder
		for _, f := range v.Findings {
			// Without payments none of their three checks has evidence.
			if f.Check != check && !(f.NotKnown && f.Check == checkPaidTwice && (check == checkNoKey || check == checkNotPaid)) {
				continue
			}
			line := f.line()
			fmt.Fprintf(&all, "%s %s %s\n%s", line.Level, line.Subject, line.Text, f.Details)
			switch {
			case f.Level == LevelFault && c.Failure == nil:
				c.Failure, c.Skipped = &junit.Message{Summary: line.Subject + " " + line.Text}, nil
			case f.NotKnown && c.Failure == nil:
				c.Skipped = &junit.Message{Summary: f.Text}
			}
		}
		c.Output = all.String()
		if c.Failure != nil {
			c.Failure.Text, c.Output = c.Output, ""
		}
		cases = append(cases, c)
	}
	return cases
}
