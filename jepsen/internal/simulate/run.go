package simulate

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/report"
	"github.com/holdfast-registry/holdfast/jepsen/simtest"
)

// outputFile has what the process of a run has printed, such as the stacks of a panic.
const outputFile = "output.log"

// frozenAfter is the real time after which a run that reports no progress is stopped.
const frozenAfter = 10 * time.Minute

// Outcome describes a finished run. After a panic, its Result is empty.
type Outcome struct {
	simtest.Options
	simtest.Result
	simtest.Trace
	// CPU is the CPU time of the run's process.
	CPU time.Duration
}

// Run performs one run, in the empty or new directory options.Dir. An error means that there is no verdict.
func (s *Simulator) Run(ctx context.Context, options simtest.Options, progress func(time.Duration)) (o Outcome, err error) {
	o.Options = options
	if err := os.MkdirAll(o.Dir, 0o750); err != nil {
		return o, err
	}
	outputPath := filepath.Join(o.Dir, outputFile)
	exit := s.execute(ctx, &o, outputPath, progress)
	if ctx.Err() != nil {
		return o, ctx.Err()
	}
	exit = cmp.Or(exit, o.readResult())
	// The history is checked at the end, but its violations have their own times.
	var until time.Duration
	if found := o.Verdicts.Violations(); len(found) > 0 {
		until = time.Duration(found[0].AtNs)
	}
	if o.Trace, err = simtest.ReadTrace(o.Dir, until); err != nil {
		return o, fmt.Errorf("%w: see %s", cmp.Or(exit, err), outputPath)
	}
	if s.Unrepeatable {
		o.Hash = ""
	}
	output, err := os.ReadFile(outputPath)
	if err != nil {
		return o, err
	}
	if crash := crashLine.Find(output); crash != nil {
		detail := fmt.Sprintf("%s (the stacks are in %s)", crash, outputFile)
		o.Violations = append(o.Violations, check.Violation{Sentence: check.NodesStay, Detail: detail, AtNs: int64(o.End)})
	}
	if len(o.Violations) > 0 && exhausted.MatchString(o.Violations[0].Detail) {
		return o, fmt.Errorf("%s: see %s", o.Violations[0].Detail, o.Dir)
	}
	if exit != nil && len(o.Violations) == 0 {
		return o, fmt.Errorf("%w: see %s", exit, outputPath)
	}
	return o, nil
}

func (o *Outcome) readResult() error {
	text, err := os.ReadFile(filepath.Join(o.Dir, simtest.ResultFile))
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &o.Result)
}

var (
	crashLine = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
	// exhausted matches the limits of the machine, the overlay and the checkers, which say nothing about Holdfast.
	exhausted = regexp.MustCompile(`out of memory|cannot allocate memory|no space left|too many open files|error: simulation: |^a checker is undecided`)
)

// execute runs the process. It sets o.CPU. Each line of its output that is a duration reports progress.
func (s *Simulator) execute(ctx context.Context, o *Outcome, outputPath string, progress func(time.Duration)) error {
	encoded, err := json.Marshal(o.Options)
	if err != nil {
		return err
	}
	output, err := os.Create(outputPath)
	if err != nil {
		return err
	}
	defer output.Close()
	cmd := exec.CommandContext(ctx, s.binary, "-test.run=^TestRun$", "-simulation.options="+string(encoded))
	// The caller's variables, such as GOMEMLIMIT or HTTPS_PROXY, would change the run. The post-quantum
	// key exchange only costs time.
	cmd.Env = []string{"GOMAXPROCS=1", "TZ=UTC", "GODEBUG=tlsmlkem=0", "TMPDIR=" + filepath.Dir(s.binary), mutantVariable + "=" + s.Mutant}
	cmd.Stderr = output
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	// SIGQUIT makes Go print all stacks.
	watchdog := time.AfterFunc(frozenAfter, func() { _ = cmd.Process.Signal(syscall.SIGQUIT) })
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if at, err := time.ParseDuration(lines.Text()); err == nil {
			watchdog.Reset(frozenAfter)
			progress(at)
		} else {
			fmt.Fprintln(output, lines.Text())
		}
	}
	_, _ = io.Copy(output, stdout) // what follows a line that is too long
	err = cmd.Wait()
	if state := cmd.ProcessState; state != nil {
		o.CPU = state.UserTime() + state.SystemTime()
	}
	if !watchdog.Stop() {
		return errors.New("simulated time has stopped, perhaps because a goroutine spins or waits for a sync.Mutex")
	}
	return err
}

// WriteReport writes the page with the run's timeline, and returns its path. The notes are shown on it.
func (o Outcome) WriteReport(notes ...string) (string, error) {
	h, err := history.Read(filepath.Join(o.Dir, history.File))
	if err != nil {
		return "", err
	}
	verdicts := o.Verdicts
	// The history is checked only if the run has had no other violation.
	if len(verdicts.Violations()) == 0 {
		checked := fmt.Sprintf("the nodes and their work for %v", o.End.Round(time.Second))
		verdicts = append(verdicts, check.Verdict{Checker: "simulation", Checked: checked, Violations: o.Violations})
	}
	situations := o.Situations(o.Counts)
	if len(o.Violations) > 0 {
		situations = nil // a run that ends early has not counted all of them
		notes = slices.Concat(notes, []string{"These lines of " + simtest.TraceFile + " lead to the first violation:"}, o.Tail)
	}
	for _, note := range notes {
		h.Notes = append(h.Notes, history.Note{Text: note})
	}
	settings, err := json.Marshal(o.Settings())
	if err != nil {
		return "", err
	}
	file, err := os.Create(filepath.Join(o.Dir, "report.html"))
	if err != nil {
		return "", err
	}
	err = report.Write(file, settings, h, len(h.Ops), verdicts, situations)
	return file.Name(), errors.Join(err, file.Close())
}
