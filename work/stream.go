package work

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// Stream returns a writer for one of the job's output streams, such as a model's tokens or a log, which
// clients read with [Follow]. Call it inside the step that writes, with that step's context:
//
//	answer, err := work.Do(ctx, run, "answer", func(ctx context.Context) (string, error) {
//		return model.Complete(ctx, prompt, work.Stream(ctx, run, "answer"))
//	})
//
// Text is sent within 50 ms, and is stored before the step's outcome is. A replay writes nothing again,
// and a step that runs again replaces its text: see [Transcript]. Using the writer of an outer context
// inside a step fails the job with [FailureInvalidStep], because that text could not be replaced.
//
// The writer replaces invalid UTF-8. That of a workflow's own context never blocks, and only the workflow's
// branches may use it. That of a step or plain handler is safe for concurrent use, blocks while much text is
// unsent, and fails once its step has returned or the lease is lost.
//
// A job has [registry.MaxStreamsPerProcess] streams, each of which retains its last [registry.MaxStreamBytes].
// Text that the cluster does not accept is dropped with a warning in the worker's log.
func Stream(ctx context.Context, run *Run, name string) io.Writer {
	if err := present(ctx, "run", run); err != nil {
		return failedWriter{err}
	}
	if step := run.stepOf(ctx); step != nil {
		return &streamWriter{step: step, name: name}
	}
	if !run.current().hasHandler() {
		return failedWriter{errors.New("the handler has not started: call work.Stream in middleware instead of a hook")}
	}
	return run.attempt.engine.stream(ctx, name)
}

// Follow yields the chunks of a job's output stream, from a cursor or from the start if that is empty,
// until the job has finished. The stream need not have been written to yet. Follow survives the loss of
// nodes, so only ctx limits the wait. Use a [Transcript] to assemble the text.
//
// Errors: [registry.ErrNotFound]; [registry.ErrLifeEnded] if the cursor is from a job that has been
// replaced; [registry.ErrUnsupported].
func Follow(ctx context.Context, r registry.Registry, id, name, cursor string) iter.Seq2[registry.StreamChunk, error] {
	return func(yield func(registry.StreamChunk, error) bool) {
		streams, err := streamsOf(ctx, r)
		query := registry.StreamQuery{ProcessID: id, Stream: name, Cursor: cursor}
		for tries := 0; err == nil; query.WaitMs = followWaitMs {
			var page registry.StreamPage
			if page, err = streams.ReadStream(ctx, query); retry.Transient(err) && !isClosed(r) {
				tries++
				retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries))
				err = ctx.Err()
				continue
			}
			for _, chunk := range page.Chunks {
				if !yield(chunk, nil) {
					return
				}
			}
			if err == nil && page.State.Terminal() {
				return
			}
			// The in-memory registry does not wait.
			tries, query.Cursor = 0, page.Cursor
			if err == nil && len(page.Chunks) == 0 && query.WaitMs > 0 && !retry.Sleep(ctx, leasing.GatherTime) {
				err = ctx.Err()
			}
		}
		yield(registry.StreamChunk{}, err)
	}
}

// followWaitMs bounds how long a reader stays with a node that has stopped responding.
const followWaitMs = 5000

// isClosed reports whether r is a client that has been closed, whose errors look transient.
func isClosed(r registry.Registry) bool {
	c, ok := r.(interface{ Context() context.Context })
	return ok && c.Context().Err() != nil
}

func streamsOf(ctx context.Context, r registry.Registry) (registry.Streams, error) {
	if err := present(ctx, "registry", r); err != nil {
		return nil, err
	}
	return leasing.AsStreams(r)
}

// StreamToken returns a token with which a browser can follow one stream of a job, as server-sent events,
// and do nothing else. It expires after ttl, which is at most an hour, or five minutes if ttl is 0.
//
// Errors: [registry.ErrNotFound], [registry.ErrUnsupported].
func StreamToken(ctx context.Context, r registry.Registry, id, name string, ttl time.Duration) (registry.StreamToken, error) {
	streams, err := streamsOf(ctx, r)
	if err == nil && ttl < 0 {
		err = invalid("ttl", "ttl must not be negative, got %v", ttl)
	}
	if err != nil {
		return registry.StreamToken{}, err
	}
	return streams.CreateStreamToken(registry.WithoutLocks(ctx), id, name, milliseconds(ttl))
}

// Transcript assembles the text of a stream from its chunks. It drops the text of a step that has run
// again, so it never shows two runs as one text. The zero value is empty.
type Transcript struct {
	chunks []registry.StreamChunk
	// Truncated is set if the start of the text has been dropped.
	Truncated bool
}

// Add applies the next chunk.
func (t *Transcript) Add(chunk registry.StreamChunk) {
	if chunk.Gap {
		t.chunks, t.Truncated = nil, true
	}
	if chunk.Reset {
		t.chunks = slices.DeleteFunc(t.chunks, func(c registry.StreamChunk) bool { return c.Source == chunk.Source })
	}
	t.chunks = append(t.chunks, registry.StreamChunk{Source: chunk.Source, Text: chunk.Text})
}

// String returns the text.
func (t *Transcript) String() string {
	var text strings.Builder
	for _, chunk := range t.chunks {
		text.WriteString(chunk.Text)
	}
	return text.String()
}
