package work

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestLogger_DefaultOutput: a failed attempt with its cause, and a cluster that
// does not answer.
func TestLogger_DefaultOutput(t *testing.T) {
	slowtest.Mark(t)
	var log lockedBuffer
	before := slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	defer slog.SetDefault(before)
	b := newWorkbench(t)
	submit(b, "p")
	w := NewWorker(b, WithObserver(b.observe))
	w.handle("email", answer(nil, errors.New("no route")))
	b.start(w)
	b.await(1)
	if got := log.String(); !strings.Contains(got, "level=WARN") || !strings.Contains(got, "job=p") || !strings.Contains(got, "no route") {
		t.Errorf("a failed attempt was logged as %q", got)
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := listener.Addr().String()
	listener.Close()
	c, err := client.Dial([]string{addr})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	lost := NewWorker(c)
	lost.handle("email", answer(nil, nil))
	b.start(lost)
	for deadline := time.Now().Add(patience); !strings.Contains(log.String(), addr); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("nothing was said of %s:\n%s", addr, log.String())
		}
	}
}

// lockedBuffer may be written while it is read.
type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// TestWorker_RetriesTransientErrors: and they are logged.
func TestWorker_RetriesTransientErrors(t *testing.T) {
	b := newWorkbench(t)
	b.register("p", registry.Rerunnable)
	var log bytes.Buffer
	failing := &failingQueue{Registry: b, left: 3}
	stop := b.start(b.workerOver(failing, map[string]handler{"email": answer(nil, nil)}, WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
	b.await(1)
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(log.String(), "failed to claim jobs"); got != 3 {
		t.Errorf("%d failures were logged:\n%s", got, &log)
	}
}

// failingQueue answers the first calls with no leader.
type failingQueue struct {
	Registry
	left int
}

func (q *failingQueue) ClaimNext(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	q.left--
	if q.left >= 0 {
		return nil, failure(registry.CodeNoLeader)
	}
	return q.Registry.ClaimNext(ctx, request)
}

func TestLogger_WorksInTheHookOfAnAttempt(t *testing.T) {
	for _, language := range []string{"", workflowLanguage} {
		var lines bytes.Buffer
		w := NewWorker(new(client.Client), WithLogger(slog.New(slog.NewTextHandler(&lines, nil))))
		var claim registry.ClaimedProcess
		claim.Record.ID, claim.Record.Runs.Workflow = "order-1", language
		a := w.newAttempt(&claim, 0)
		a.hooks = []Hooks{{Attempt: func(ctx context.Context, run *Run) (context.Context, func(Outcome, string, error)) {
			Logger(ctx, run).Info("claimed", "replaying", run.Replaying(ctx))
			if _, err := Stream(ctx, run, "answer").Write([]byte("text")); err == nil {
				t.Errorf("workflow %q: a stream has taken text without a lease", language)
			}
			return ctx, nil
		}}}
		a.beginHooks(t.Context(), nil)
		if !strings.Contains(lines.String(), "msg=claimed job=order-1 replaying=false") {
			t.Errorf("workflow %q: logged %q", language, &lines)
		}
	}
}
