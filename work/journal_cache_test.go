package work_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// eventPage is a response to EventsAfter, with its header.
type eventPage struct {
	*registry.Page[registry.ProcessEvent]
	*registry.AnswerInfo
}

// readCounter is a registry that counts what a worker reads, and can falsify it.
type readCounter struct {
	work.Registry
	registry.Batches
	events, records atomic.Int64
	alter           atomic.Pointer[func(eventPage)]
	// hide removes records from the lists by time.
	hide func(registry.ProcessRecord) bool
}

func countReads(r work.Registry) *readCounter {
	return &readCounter{Registry: r, Batches: r.(registry.Batches)}
}

func (c *readCounter) EventsAfter(ctx context.Context, id string, after uint64, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	page, err := c.Registry.EventsAfter(ctx, id, after, request)
	if alter := c.alter.Load(); alter != nil && err == nil {
		(*alter)(eventPage{&page, registry.OptionsFrom(ctx).Answer})
	}
	c.events.Add(int64(len(page.Items)))
	return page, err
}

func (c *readCounter) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	record, err := c.Registry.GetProcess(ctx, id)
	if record.Parent != nil {
		c.records.Add(1)
	}
	return record, err
}

func (c *readCounter) ListProcesses(ctx context.Context, filter registry.ProcessListFilter, request registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	page, err := c.Registry.ListProcesses(ctx, filter, request)
	if filter.EndedSinceMs > 0 && c.hide != nil {
		page.Items = slices.DeleteFunc(page.Items, c.hide)
	}
	if filter.CausedBy != "" {
		c.records.Add(int64(len(page.Items)))
	}
	return page, err
}

// runUntilCleanup runs a worker until the test ends.
func runUntilCleanup(t *testing.T, w *work.Worker) {
	stopped := make(chan error)
	go func() { stopped <- w.Run(t.Context()) }()
	t.Cleanup(func() { check(t, <-stopped) })
}

// scribbler overwrites the text that it is decoded from.
type scribbler struct{ text string }

func (s *scribbler) UnmarshalJSON(text []byte) error {
	s.text = strings.Trim(string(text), `"`)
	clear(text)
	return nil
}

// chat is a job that takes a signal and makes a step in each turn.
type chat struct {
	*testing.T
	*readCounter
	worker  *work.Worker
	settled chan work.Settled
	// heard has the messages that the latest run of the handler has received.
	heard atomic.Value
}

func startChat(t *testing.T, r work.Registry, opts ...work.WorkerOption) *chat {
	c := &chat{T: t, readCounter: countReads(r), settled: make(chan work.Settled, 100)}
	opts = append(opts, work.WithObserver(func(s work.Settled) { c.settled <- s }), work.WithLogger(slog.New(slog.DiscardHandler)))
	c.worker = work.NewWorker(c.readCounter, opts...)
	work.Handle(c.worker, "chat", c.handle)
	runUntilCleanup(t, c.worker)
	c.begin()
	return c
}

func (c *chat) begin() {
	submit(c.T, c.Registry, "chat", nil)
	c.awaitAttempt("the first attempt")
}

func (c *chat) awaitAttempt(what string) {
	c.Helper()
	select {
	case <-c.settled:
	case <-time.After(time.Minute):
		c.Fatalf("no sign of %s", what)
	}
}

func (c *chat) handle(ctx context.Context, run *work.Run, _ any) (any, error) {
	var heard []string
	for turn := 0; ; turn++ {
		ctx := work.Scope(ctx, fmt.Sprint(turn))
		message, err := work.OnSignal[scribbler](ctx, run, "message").Await(ctx)
		if err != nil {
			return nil, err
		}
		heard = append(heard, message.text)
		c.heard.Store(strings.Join(heard, " "))
		if message.text == "bye" {
			return nil, nil
		}
		if _, err = work.Do(ctx, run, "reply", func(context.Context) (string, error) { return "ok", nil }); err != nil {
			return nil, err
		}
	}
}

// say takes a turn for each message, and returns how many events the last one has read.
func (c *chat) say(messages ...string) (events int64) {
	c.Helper()
	for _, message := range messages {
		before := c.events.Load()
		check(c.T, work.Signal(c.Context(), c.Registry, "chat", "message", message))
		c.awaitAttempt("the turn")
		events = c.events.Load() - before
	}
	return events
}

func (c *chat) hasHeard(want string) {
	c.Helper()
	if got := c.heard.Load(); got != want {
		c.Errorf("the handler received %q, want %q", got, want)
	}
}

func playChat(t *testing.T, test func(*chat), opts ...work.WorkerOption) {
	synctest.Test(t, func(t *testing.T) { test(startChat(t, memory.New(), opts...)) })
}

func TestWithJournalCache(t *testing.T) {
	for _, tc := range []struct {
		name     string
		maxBytes int
		cached   bool
	}{{"large enough", 1 << 20, true}, {"outgrown", 20_000, false}, {"disabled", 0, false}} {
		t.Run(tc.name, func(t *testing.T) {
			playChat(t, func(c *chat) {
				early := c.say("a", "b", "c")
				late := c.say(slices.Repeat([]string{"x"}, 20)...)
				c.hasHeard("a b c" + strings.Repeat(" x", 20))
				if cached := late <= early; cached != tc.cached {
					c.Errorf("turn 3 read %d events, and turn 23 read %d", early, late)
				}
				if bytes := c.worker.JournalCacheBytes(); bytes > tc.maxBytes {
					c.Errorf("the cache has %d bytes", bytes)
				}
				c.say("bye")
				if bytes := c.worker.JournalCacheBytes(); bytes > 0 {
					c.Errorf("the cache has %d bytes after the job has finished", bytes)
				}
			}, work.WithJournalCache(tc.maxBytes))
		})
	}
	t.Run("negative", func(t *testing.T) {
		err := work.NewWorker(memory.New(), work.WithJournalCache(-1), work.WithLogger(slog.New(slog.DiscardHandler))).Run(t.Context())
		if !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), "journal cache") {
			t.Errorf("Run returned %v", err)
		}
	})
}

// Each case replaces the job's past, and leaves the worker one way to notice.
func TestJournalCache_NoticesAnotherPast(t *testing.T) {
	for _, tc := range []struct {
		name          string
		before, after func(eventPage)
	}{
		{"restored backup", func(p eventPage) { p.ClusterID, p.Word = "old", 1 }, func(p eventPage) { p.ClusterID, p.Word = "new", 1 }},
		{"lost writes", func(p eventPage) { p.Word = 1 }, func(p eventPage) { p.Word = 2 }},
		{"another last event", func(eventPage) {}, func(p eventPage) {
			for i := range p.Items {
				p.Items[i].OccurredAtMs++
			}
		}},
		{"shorter log", func(eventPage) {}, func(p eventPage) {
			if len(p.Items) > 0 && p.Items[0].Sequence > 1 {
				p.Items = nil
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			playChat(t, func(c *chat) {
				c.alter.Store(&tc.before)
				c.say("old", "b", "c")
				c.alter.Store(new(func(p eventPage) {
					tc.after(p)
					for i, event := range p.Items {
						p.Items[i].Payload = bytes.ReplaceAll(event.Payload, []byte(`"old"`), []byte(`"new"`))
					}
				}))
				c.say("d")
				c.hasHeard("new b c d")
			})
		})
	}
}

// The job finishes without its worker, which keeps the journal. The next one with its ID has the same last event.
func TestJournalCache_NoticesAReusedID(t *testing.T) {
	playChat(t, func(c *chat) {
		c.alter.Store(new(func(p eventPage) {
			for i := range p.Items {
				p.Items[i].OccurredAtMs = 1
			}
		}))
		c.say("old", "b")
		page, err := c.Registry.EventsAfter(c.Context(), "chat", 0, registry.PageRequest{})
		check(c.T, err)
		check(c.T, work.Cancel(c.Context(), c.Registry, "chat", ""))
		time.Sleep(time.Second)
		_, err = c.PruneTerminalProcesses(c.Context(), uint64(time.Now().UnixMilli()))
		check(c.T, err)

		submit(c.T, c.Registry, "chat", nil, work.After(time.Second))
		for _, event := range page.Items {
			request := registry.ProcessEventAppendRequest{EventType: event.EventType, Payload: bytes.ReplaceAll(event.Payload, []byte(`"old"`), []byte(`"new"`))}
			if event.ReplayKey != "" {
				request.Replay = &registry.Replay{Key: event.ReplayKey}
			}
			_, err = c.AppendEvent(c.Context(), "chat", request, nil)
			check(c.T, err)
		}
		c.awaitAttempt("the new job's attempt")
		c.hasHeard("new b")
	})
}
