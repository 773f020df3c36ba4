package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// sdkRequest is one measurement. Its jobs are numbered from 1, and return [runInput.result].
type sdkRequest struct {
	// Prefix starts the IDs of Holdfast's jobs.
	Prefix   string `json:"prefix"`
	Handlers int    `json:"handlers"`
	Steps    int    `json:"steps"`
	// Prefetch is the option of Holdfast's workers.
	Prefetch bool `json:"prefetch"`
	// Jobs is the size of a backlog, which is submitted before the worker starts. If it is 0, each
	// of the Callers instead starts and awaits one job after another, for Seconds.
	Jobs    int     `json:"jobs"`
	Callers int     `json:"callers"`
	Seconds float64 `json:"seconds"`
}

// sdkReport is what happened during a request.
type sdkReport struct {
	// Executions holds the job and the step of each execution. Step 0 is the handler itself.
	Executions [][2]int `json:"executions"`
	// Results holds each job's number and the result that the client received.
	Results [][2]int `json:"results"`
	// ReturnedMs holds the times at which handlers returned.
	ReturnedMs []float64 `json:"returned_ms"`
	// LatenciesMs holds the durations of the callers' runs, which together took TookMs.
	LatenciesMs []float64 `json:"latencies_ms"`
	TookMs      float64   `json:"took_ms"`
}

// check verifies that every job and step ran once, and that every job is stored as completed and
// has the right result.
func (r *sdkReport) check(request sdkRequest, completed int) error {
	jobs := request.Jobs
	if jobs == 0 {
		jobs = len(r.LatenciesMs) + 1 // the first run is not timed
	}
	executions, results := make(map[[2]int]int), make(map[int]int)
	for _, execution := range r.Executions {
		executions[execution]++
	}
	for _, result := range r.Results {
		results[result[0]] = result[1]
	}
	for job := 1; job <= jobs; job++ {
		for step := range request.Steps + 1 {
			if count := executions[[2]int{job, step}]; count != 1 {
				return fmt.Errorf("step %d of job %d ran %d times (step 0 is the handler)", step, job, count)
			}
		}
		if want := (runInput{job, request.Steps}).result(); results[job] != want {
			return fmt.Errorf("job %d returned %d, not %d", job, results[job], want)
		}
	}
	if len(r.ReturnedMs) != jobs || completed != jobs {
		return fmt.Errorf("%d jobs were submitted, %d handlers returned, and %d are stored as completed", jobs, len(r.ReturnedMs), completed)
	}
	return nil
}

// sdkProcess runs one of the applications in the directory sdks, which is both the worker and its
// callers. The application writes its settings as a JSON string, and then an [sdkReport] for each
// [sdkRequest] that it reads, one per line. It keeps running between requests, so it stays warm.
type sdkProcess struct {
	command  *exec.Cmd
	requests io.Writer
	reports  *json.Decoder
	settings string
}

func (p *sdkProcess) start(ctx context.Context, binary string, arguments ...string) error {
	command := exec.Command(binary, arguments...)
	// The user's settings could select another cluster or database, or change the measurement.
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "HOLDFAST_") || strings.HasPrefix(variable, "DBOS_")
	})
	command.Stderr = os.Stderr
	stdin, err := command.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := localcluster.Spawn(command); err != nil {
		return err
	}
	p.command, p.requests, p.reports = command, stdin, json.NewDecoder(stdout)
	return p.read(ctx, &p.settings)
}

func (p *sdkProcess) measure(ctx context.Context, request sdkRequest) (report sdkReport, err error) {
	if err := json.NewEncoder(p.requests).Encode(request); err != nil {
		return report, err
	}
	err = p.read(ctx, &report)
	return report, err
}

func (p *sdkProcess) read(ctx context.Context, value any) error {
	defer context.AfterFunc(ctx, func() { _ = p.command.Process.Kill() })() // it may have exited
	err := p.reports.Decode(value)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.Is(err, io.EOF) {
		return errors.New("the application exited; its output is above")
	}
	return err
}

func (p *sdkProcess) kill() {
	if p.command != nil {
		_ = p.command.Process.Kill() // it may have exited already
		_ = p.command.Wait()         // it was killed
	}
}
