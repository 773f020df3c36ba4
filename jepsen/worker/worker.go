// Package worker is a program with one worker of package work, which does jobs of
// plans that the harness made up. It is a process of its own, so that it can be
// killed and stopped, and built with a protection switched off. It tells of its
// attempts on its standard output; its calls are not in the history.
package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// Kind is that of the jobs.
	Kind = "plan"
	// Signal is the name of all signals, so that those of a job come in one order.
	Signal = "go"
	// Schedule is the name of a schedule.
	Schedule = "tick"
	// Idle is the name of a second schedule, which is paused early and never resumed.
	Idle = "idle"
	// LeaseTTL is long for a worker on a busy machine, and short for a run.
	LeaseTTL = 2 * time.Second
)

// Options are what the program reads on its standard input.
type Options struct {
	Name        string   `json:"name"`
	Addrs       []string `json:"addrs"`
	Concurrency int      `json:"concurrency"`
	Seed        uint64   `json:"seed"`
	// Release is in the input of the schedule, so that a deploy changes the schedule.
	Release int `json:"release"`
	// Outages tells that the provider is down at times.
	Outages bool `json:"outages"`
	// Began is when the history began.
	Began time.Time `json:"began"`
	// CA and Token are empty where nodes have no certificates.
	CA    string `json:"ca,omitempty"`
	Token string `json:"token,omitempty"`
}

// worker is the worker with what it has told.
type worker struct {
	Options
	client *client.Client

	mu     sync.Mutex
	random *rand.Rand
	out    *json.Encoder
	// passes counts the calls of the handler by fencing token.
	passes map[uint64]int
}

// Message tells all that is known of an attempt or a hold so far. One field is set.
type Message struct {
	Attempt *history.Attempt `json:"attempt,omitempty"`
	Hold    *history.Hold    `json:"hold,omitempty"`
}

// Run works until the context ends, as a program of a user does. To out it writes a
// Message each time that an attempt or a hold goes on.
func Run(ctx context.Context, in io.Reader, out io.Writer) error {
	w := &worker{out: json.NewEncoder(out), passes: make(map[uint64]int)}
	if err := json.NewDecoder(in).Decode(&w.Options); err != nil {
		return err
	}
	w.random = rand.New(rand.NewPCG(w.Seed, 0))
	options := []client.Option{client.WithAttemptTimeout(time.Second)}
	if w.CA != "" {
		options = append(options, client.WithTLS(client.TLSFiles{CA: w.CA}), client.WithToken(w.Token))
	}
	var err error
	if w.client, err = client.Dial(w.Addrs, options...); err != nil {
		return err
	}
	defer w.client.Close()
	worker := work.NewWorker(w.client, work.WithWorkerID(w.Name), work.WithConcurrency(w.Concurrency), work.WithLeaseTTL(LeaseTTL),
		work.WithSweepInterval(500*time.Millisecond), work.WithDrainTimeout(100*time.Millisecond), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(worker, Kind, w.handle)
	work.Schedule(worker, Schedule, "@every "+history.Tick.String(), Kind, history.Plan{Release: w.Release}, Policy(0)...)
	work.Schedule(worker, Idle, "0 0 29 2 *", Kind, history.Plan{Release: w.Release})
	// Nobody waits for the holders: a claim that hangs must not delay the end of the program.
	for i := range heldProcesses {
		go w.compete(ctx, fmt.Sprint("held-", i+1))
	}
	return worker.Run(ctx)
}

// Policy lets a job fail soon again, and so many times at most unless that is 0.
func Policy(attempts uint64) []work.Option {
	return []work.Option{work.Attempts(attempts), work.Backoff(50*time.Millisecond, 400*time.Millisecond)}
}

// nowNs is the time of the history. The wall clock is the one that all processes
// share.
func (w *worker) nowNs() int64 { return time.Now().UnixNano() - w.Began.UnixNano() }

// nextPass counts a call of the handler, and returns how many came before it under that lease.
func (w *worker) nextPass(token uint64) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.passes[token]++
	return w.passes[token] - 1
}

// draw is a random number below n.
func (w *worker) draw(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.random.IntN(n)
}

// drawTime is a random time of whole milliseconds, from least to most.
func (w *worker) drawTime(least, most time.Duration) time.Duration {
	return least + time.Duration(w.draw(int((most-least)/time.Millisecond)))*time.Millisecond
}

func (w *worker) rest(ctx context.Context, most time.Duration) {
	select {
	case <-time.After(w.drawTime(0, most)):
	case <-ctx.Done():
	}
}

// send ignores errors: they say that nobody listens any more.
func (w *worker) send(m Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.out.Encode(m)
}
