package cli

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// runHandler runs a Go worker for one kind until the test ends.
func runHandler[In, Out any](s *site, kind string, handler func(context.Context, *work.Run, In) (Out, error)) {
	w := work.NewWorker(s.client)
	work.Handle(w, kind, handler)
	stopped := make(chan struct{})
	go func() { defer close(stopped); _ = w.Run(s.t.Context()) }()
	s.t.Cleanup(func() { <-stopped })
}

func TestJobLogs(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	text := func(args ...string) outcome {
		return s.run(append([]string{"job", "logs", "--output", "text"}, args...)...)
	}

	// The follower starts before there is a stream, and must see the first attempt while it runs.
	s.must("job", "submit", "write", "--id", "j", "--backoff-first", "1ms")
	if got := text("j"); got.code != cmdline.ExitOK || !strings.Contains(got.stderr, "no output") {
		t.Errorf("before any output: %+v", got)
	}
	if got := text("j", "-f", "--timeout", "50ms"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "has not finished") {
		t.Errorf("with a timeout: %+v", got)
	}
	follower, notices := s.command("job", "logs", "-f", "j", "--output", "text"), new(strings.Builder)
	follower.Stderr = notices
	stdout, err := follower.StdoutPipe()
	s.check(errors.Join(err, follower.Start()))
	seen, runs := make(chan struct{}), 0
	runHandler(s, "write", func(ctx context.Context, run *work.Run, _ any) (any, error) {
		_, err := work.Do(ctx, run, "draft", func(ctx context.Context) (int, error) {
			runs++
			if runs > 1 {
				return io.WriteString(work.Stream(ctx, run, "answer"), "right\x1b")
			}
			_, _ = io.WriteString(work.Stream(ctx, run, "answer"), "wrong")
			select {
			case <-seen:
			case <-ctx.Done():
			}
			return 0, errors.New("try again")
		})
		if err != nil {
			return nil, err
		}
		_, _ = io.WriteString(work.Stream(ctx, run, "debug"), "giving up\n")
		return nil, work.Fail("no", errors.New("no"))
	})
	defer time.AfterFunc(time.Minute, func() { _ = follower.Process.Kill() }).Stop()
	live := bufio.NewReader(stdout)
	_, err = live.Peek(len("wrong"))
	s.check(err)
	close(seen)
	all, _ := io.ReadAll(live)
	_ = follower.Wait()
	if code := follower.ProcessState.ExitCode(); code != cmdline.ExitFailed || string(all) != "wrong\nright\x1b" || strings.Count(notices.String(), "step draft is running again") != 1 {
		t.Errorf("following: exit code %d, stdout %q, stderr %q", code, all, notices)
	}

	if got := text("j", "--stream", "answer"); got != (outcome{cmdline.ExitOK, "right\x1b", ""}) {
		t.Errorf("afterwards: %+v", got)
	}
	if got := text("j", "--stream", "answer", "--all-attempts"); got != (outcome{cmdline.ExitOK, "wrong\nright\x1b", ""}) {
		t.Errorf("with all attempts: %+v", got)
	}
	for args, want := range map[string]outcome{
		"j":                                 {cmdline.ExitError, "", "answer and debug"},
		"j --stream answr":                  {cmdline.ExitOK, "", "answer and debug"},
		"j --stream=":                       {cmdline.ExitUsage, "", "--stream"},
		"nobody -f":                         {cmdline.ExitError, "", "nobody"},
		"j --stream debug --after nonsense": {cmdline.ExitError, "", "cursor"},
	} {
		if got := text(strings.Fields(args)...); got.code != want.code || got.stdout != "" || !strings.Contains(got.stderr, want.stderr) {
			t.Errorf("%s: %+v", args, got)
		}
	}
	chunk := decode[registry.StreamChunk](t, s.must("job", "logs", "j", "--stream", "debug"))
	if rest := s.must("job", "logs", "j", "--stream", "debug", "--after", chunk.Cursor); chunk.Text != "giving up\n" || rest != "" {
		t.Errorf("the chunk is %+v, and after it comes %q", chunk, rest)
	}
}
