// This worker has plain handlers that make one call at a time. It builds against 0.7.0 and today's packages.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// Each shape is the kind of a job, which then runs the step "ready", waits for the signal "go", and
// runs the steps "charge" and "ship".
var shapes = map[string]func(*job){
	"steps": func(j *job) {
		j.step("flaky")
		j.step("declined")
		_, err := work.Timer(j.ctx, j.run, "pause", time.Millisecond).Await(j.ctx)
		j.note("slept", err)
		j.step("fallback")
	},
	"many": func(j *job) {
		for i := range 120 {
			j.step(fmt.Sprint("step ", i))
		}
	},
	"signals": func(j *job) {
		for _, scope := range []string{"1", "2"} {
			j.note(work.OnSignal[bool](work.Scope(j.ctx, scope), j.run, "vote").Await(j.ctx))
		}
	},
	"questions": func(j *job) {
		j.note(j.ask("ignored", time.Millisecond).Await(j.ctx))
		j.note(j.ask("refund", time.Hour).Await(j.ctx))
	},
	"children": func(j *job) {
		early := j.spawn("early")
		j.step("between")
		j.note(j.spawn("broken").Await(j.ctx))
		j.note(early.Await(j.ctx))
		j.note(early.Await(j.ctx))
		j.spawn("detached", work.Detached())
	},
	"groups": func(j *job) {
		a, b := j.spawn("a"), j.spawn("b")
		j.note(work.All(j.ctx, a, b))
		j.note(b.Await(j.ctx))
		j.note(work.All(j.ctx, a, j.spawn("c")))
		j.step("between")
		j.note(work.Settle(j.ctx, j.spawn("d"), j.spawn("broken")).Await(j.ctx))
		j.note(work.All(j.ctx, j.spawn("broken too"), j.spawn("waits", work.Detached())))
	},
	"nested-groups": func(j *job) {
		first, second := work.Join(j.ctx, j.spawn("a"), j.spawn("b")), work.Join(j.ctx, j.spawn("c"))
		j.note(work.All(j.ctx, first, second))
		j.choose(work.Timer(j.ctx, j.run, "limit", time.Hour), work.Join(j.ctx, j.spawn("d"), j.spawn("e")))
		j.note(work.Settle(j.ctx, work.Join(j.ctx, j.spawn("f")), work.Join(j.ctx, j.spawn("broken"))).Await(j.ctx))
	},
	"selects": func(j *job) {
		never, limit := work.OnSignal[bool](j.ctx, j.run, "never"), work.Timer(j.ctx, j.run, "limit", time.Hour)
		j.choose(never, work.Timer(j.ctx, j.run, "pause", time.Millisecond))
		j.choose(limit, work.OnSignal[bool](j.ctx, j.run, "vote"))
		open := []work.Awaitable{limit, j.spawn("a"), j.spawn("b"), j.spawn("c")}
		for len(open) > 1 {
			first, err := work.Select(j.ctx, open...)
			if j.note("a child", err); err != nil {
				return
			}
			open = slices.DeleteFunc(open, func(f work.Awaitable) bool { return f == first })
		}
	},
	"submitted": func(j *job) {
		ids := []string{j.run.ID() + "-1", j.run.ID() + "-2", j.run.ID() + "-3"}
		j.note(work.Do(j.ctx, j.run, "submit", func(ctx context.Context) (_ any, err error) {
			for _, id := range ids {
				_, failed := work.Submit(ctx, cluster, "child", "submitted", work.ID(id))
				err = errors.Join(err, failed)
			}
			return nil, err
		}))
		j.note(work.AwaitChild[string](j.ctx, j.run, ids[0]))
		j.step("between")
		j.note(work.AwaitChildren[string](j.ctx, j.run, ids[1:]...))
	},
	"map": func(j *job) {
		j.note(work.Map(j.ctx, j.run, "people", []string{"ann", "bob", "eve"}, 1, func(ctx context.Context, name string) (string, error) {
			return step(ctx, j.run, name)
		}))
	},
	"open-group": func(j *job) {
		children := []*work.Future[string]{j.spawn("a"), j.spawn("waits"), j.spawn("b")}
		j.step("spawned")
		j.note(work.All(j.ctx, children...))
	},
	"open-question": func(j *job) { j.note(j.ask("refund", time.Hour).Await(j.ctx)) },
	"repairs": func(j *job) {
		j.step("first")
		j.note(work.All(j.ctx, j.spawn("a"), j.spawn("b")))
		j.step("second")
		j.late = j.spawn("late")
		j.step("third")
		j.step("optional")
	},
}

var cluster *client.Client

func main() {
	var err error
	if cluster, err = client.Dial(nil); err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	w := work.NewWorker(cluster)
	for kind, shape := range shapes {
		work.Handle(w, kind, func(ctx context.Context, run *work.Run, _ any) ([]any, error) {
			j := &job{ctx: ctx, run: run}
			shape(j)
			j.step("ready")
			j.note(work.OnSignal[bool](ctx, run, "go").Await(ctx))
			for _, name := range []string{"charge", "ship"} {
				if j.err == nil {
					_, j.err = step(ctx, run, name)
				}
			}
			if j.late != nil && j.err == nil {
				j.note(j.late.Await(ctx))
			}
			return j.values, j.err
		})
	}
	work.Handle(w, "child", child)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func child(ctx context.Context, run *work.Run, name string) (string, error) {
	switch name {
	case "broken", "broken too":
		return "", work.Fail("broken", nil)
	case "waits":
		_, err := work.OnSignal[bool](ctx, run, "go").Await(ctx)
		return name, err
	}
	return name, nil
}

// job collects the outcomes of a handler's calls, and the first error that is not the failure of a call.
type job struct {
	ctx    context.Context
	run    *work.Run
	values []any
	err    error
	// late is a child that the handler awaits last.
	late *work.Future[string]
}

func (j *job) note(value any, err error) {
	if failed, ok := errors.AsType[*work.StepError](err); ok {
		value = failed.Code
	} else if j.err == nil {
		j.err = err
	}
	j.values = append(j.values, value)
}

func (j *job) step(name string) { j.note(step(j.ctx, j.run, name)) }

func (j *job) spawn(name string, options ...work.Option) *work.Future[string] {
	return work.Spawn[string](j.ctx, j.run, name, "child", name, options...)
}

func (j *job) choose(futures ...work.Awaitable) {
	first, err := work.Select(j.ctx, futures...)
	j.note(slices.Index(futures, first), err)
}

func (j *job) ask(name string, within time.Duration) *work.Future[bool] {
	return work.Question[bool](j.ctx, j.run, name, within, func(ctx context.Context, number uint64) error {
		_, err := effect(ctx, map[string]any{"job": j.run.ID(), "name": name, "number": number})
		return err
	})
}

func step(ctx context.Context, run *work.Run, name string) (string, error) {
	return work.Do(ctx, run, name, func(ctx context.Context) (string, error) {
		return effect(ctx, map[string]any{"job": run.ID(), "name": name, "key": work.IdempotencyKey(ctx)})
	}, work.StepBackoff(time.Millisecond, 0))
}

func effect(ctx context.Context, fields map[string]any) (string, error) {
	body, _ := json.Marshal(fields)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("SCENARIO_URL"), bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	var reply struct {
		Value, Code string
		Final       bool
	}
	err = json.NewDecoder(response.Body).Decode(&reply)
	switch {
	case reply.Final:
		return "", work.Fail(reply.Code, nil)
	case reply.Code != "":
		return "", work.Code(reply.Code, nil)
	}
	return reply.Value, err
}
