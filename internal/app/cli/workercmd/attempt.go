package workercmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// exitPermanent is the exit code with which a command fails its job permanently. It is
	// EX_DATAERR of sysexits.h, which crashes and shells do not produce.
	exitPermanent = 65
	// stderrTailBytes is how much of stderr goes into the message of a failure.
	stderrTailBytes = 2 << 10
	// linger is how long background processes may outlive the command. Some are part of its output,
	// as in `exec > >(tee log)`.
	linger = 2 * time.Second
)

var errOutputTooLarge = work.Fail(work.FailureOutput, fmt.Errorf(
	"the command wrote more than %d bytes to stdout: write logs to stderr, and store a large result elsewhere and print its location", registry.MaxValueBytes))

// errKilledLeftovers is permanent, because a retry would repeat the command's work, and end the same way.
var errKilledLeftovers = work.Fail(work.FailureOutput, fmt.Errorf(
	"the result may be incomplete, because background processes were killed %v after the command had exited: make the command wait for them, or stop them together with their own children", linger))

// runAttempt is the handler of worker run: it runs the command for one attempt at a job.
func (g *group) runAttempt(ctx context.Context, run *work.Run, input registry.JSON, command []string, f *workerFlags) (registry.JSON, error) {
	if ctx.Err() != nil {
		// A canceled job is replayed for its cleanup, and a command has none.
		return nil, context.Cause(ctx)
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	job := run.Process()
	if limit := time.Duration(job.Policy.AttemptMs) * time.Millisecond; limit > 0 {
		// The cluster enforces it only when the lease runs out, which is up to a TTL late.
		defer time.AfterFunc(limit, func() {
			stop(work.Code(registry.FailureAttemptTimeout, fmt.Errorf("the command did not finish within %v", limit)))
		}).Stop()
	}
	env := append(g.conn.LeaseEnv(run.Lease().Lease()), "HOLDFAST_CLUSTER="+g.conn.ClusterID,
		"HOLDFAST_JOB_ID="+job.ID, "HOLDFAST_JOB_KIND="+job.Identity.Kind, "HOLDFAST_ATTEMPT="+ui.Number(run.Attempt()))
	stdout, stderr := &resultBuffer{limit: registry.MaxValueBytes, overflow: func() { stop(errOutputTooLarge) }}, &tailWriter{to: g.term.Stderr}
	streams, err := openStreams(ui.Compact(input)+"\n", stdout, stderr)
	if err != nil {
		return nil, fmt.Errorf("run the command: %w", err)
	}
	defer streams.close()
	child, err := supervisor.Start(supervisor.Command{
		Args: command, Env: env, OwnGroup: true, Linger: linger,
		Lease: run.Lease(), StopTime: f.ttl() / 20, // the default of client.WithStopTime
		Stdin: streams.child[0], Stdout: streams.child[1], Stderr: streams.child[2],
	})
	if err != nil {
		return nil, err
	}
	streams.started()
	code, stopped := child.WaitContext(ctx, f.grace)
	complete := streams.await(stopped == nil)
	switch {
	case stopped != nil:
		// Whatever its exit code, a command that was told to stop may not have done its work.
		return nil, stopped
	case code == exitPermanent:
		return nil, work.Fail(work.FailureCommandRejected, stderr.exitError(code))
	case code != cmdline.ExitOK:
		return nil, stderr.exitError(code)
	case !complete:
		return nil, errors.New("the command has exited, but a process that it started still has its stdout open: redirect that process's output")
	case child.KilledLeftovers():
		return nil, errKilledLeftovers
	}
	return stdout.result()
}

// commandStreams connects the standard streams of a command. Unlike the pipes of package exec, they
// do not delay the news of its exit, and a slow reader of stderr cannot fail the attempt.
type commandStreams struct {
	// child and own are the two ends of stdin, stdout and stderr.
	child, own           [3]*os.File
	stdoutEOF, stderrEOF chan struct{}
}

func openStreams(input string, stdout, stderr io.Writer) (*commandStreams, error) {
	s := &commandStreams{stdoutEOF: make(chan struct{}), stderrEOF: make(chan struct{})}
	for i := range s.own {
		var err error
		if s.own[i], s.child[i], err = os.Pipe(); err != nil {
			s.close()
			return nil, err
		}
	}
	s.own[0], s.child[0] = s.child[0], s.own[0]
	// Errors mean that the other end is closed: a command need not read its input.
	go func() { _, _ = io.WriteString(s.own[0], input); _ = s.own[0].Close() }()
	go func() { _, _ = io.Copy(stdout, s.own[1]); close(s.stdoutEOF) }()
	go func() { _, _ = io.Copy(stderr, s.own[2]); close(s.stderrEOF) }()
	return s, nil
}

// started closes the ends that the command has inherited.
func (s *commandStreams) started() {
	for _, f := range s.child {
		_ = f.Close()
	}
}

// await waits for the rest of the output of a command that has exited, and reports whether stdout
// has ended. It stays open if a process has escaped the supervisor.
func (s *commandStreams) await(needed bool) (complete bool) {
	patience := linger
	if !needed {
		patience = 100 * time.Millisecond
	}
	ended := func(eof chan struct{}) bool {
		select {
		case <-eof:
			return true
		case <-time.After(patience):
			return false
		}
	}
	complete = ended(s.stdoutEOF)
	ended(s.stderrEOF)
	return complete
}

func (s *commandStreams) close() {
	s.started()
	_, _ = s.own[0].Close(), s.own[1].Close()
	// What a slow reader of the worker's stderr has not taken yet is still passed on.
	go func() {
		if s.own[2] != nil {
			<-s.stderrEOF
			_ = s.own[2].Close()
		}
	}()
}

// resultBuffer collects stdout up to the size limit of a result.
type resultBuffer struct {
	limit    int
	text     []byte
	tooLarge bool
	// overflow is called when the limit is exceeded.
	overflow func()
}

func (b *resultBuffer) Write(p []byte) (int, error) {
	if b.tooLarge = b.tooLarge || len(b.text)+len(p) > b.limit+len("\r\n"); b.tooLarge {
		b.overflow()
	} else {
		b.text = append(b.text, p...)
	}
	return len(p), nil
}

// result converts the output to the job's result.
func (b *resultBuffer) result() (registry.JSON, error) {
	text := bytes.TrimPrefix(b.text, []byte("\ufeff"))
	if line, ok := bytes.CutSuffix(text, []byte("\n")); ok {
		text = bytes.TrimSuffix(line, []byte("\r"))
	}
	switch {
	case b.tooLarge || len(text) > b.limit:
		return nil, errOutputTooLarge
	case len(text) == 0:
		return registry.JSON("null"), nil
	case !utf8.Valid(text):
		return nil, work.Fail(work.FailureOutput, errors.New("the command's stdout is not UTF-8 text: encode binary data, for example with base64"))
	case jsontext.Check(text, registry.MaxJSONDepth) == nil:
		return registry.JSON(ui.Compact(text)), nil
	}
	quoted := jsontext.AppendString(nil, string(text))
	if len(quoted) > b.limit {
		return nil, work.Fail(work.FailureOutput, fmt.Errorf("the command's stdout is %d bytes as a JSON string, over the limit of %d", len(quoted), b.limit))
	}
	return quoted, nil
}

// tailWriter passes stderr through, and retains its end.
type tailWriter struct {
	to io.Writer

	mu   sync.Mutex
	tail []byte
	cut  bool
}

func (w *tailWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	w.tail = append(w.tail, p...)
	if extra := len(w.tail) - stderrTailBytes; extra > 0 {
		w.tail, w.cut = append(w.tail[:0], w.tail[extra:]...), true
	}
	w.mu.Unlock()
	_, _ = w.to.Write(p) // a full log disk must not fail the job
	return len(p), nil
}

// exitError describes a command that has failed.
func (w *tailWriter) exitError(code int) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	// A longer replacement could push the last lines over the size limit of a message.
	tail := strings.TrimSpace(strings.ToValidUTF8(string(w.tail), "?"))
	switch {
	case tail == "":
		return fmt.Errorf("exit status %d", code)
	case w.cut:
		tail = "…" + tail
	}
	return fmt.Errorf("exit status %d: %s", code, tail)
}
