//go:build unix && slow

package scenarios

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// This file is the Go worker. README.md specifies its programs.

type program struct {
	Ops      []op `json:"ops"`
	Cleanup  []op `json:"cleanup,omitempty"`
	Deployed []op `json:"deployed,omitempty"`
}

type op struct {
	Op        string          `json:"op"`
	Name      string          `json:"name,omitempty"`
	Title     string          `json:"title,omitempty"`
	Kind      string          `json:"kind,omitempty"`
	Code      string          `json:"code,omitempty"`
	Ms        int             `json:"ms,omitempty"`
	Attempts  uint64          `json:"attempts,omitempty"`
	BackoffMs int             `json:"backoff_ms,omitempty"`
	TimeoutMs int             `json:"timeout_ms,omitempty"`
	LimitKeys []string        `json:"limit_keys,omitempty"`
	Estimate  work.Units      `json:"estimate,omitempty"`
	Once      bool            `json:"once,omitempty"`
	Latest    int             `json:"latest,omitempty"`
	Final     *bool           `json:"final,omitempty"`
	Catch     bool            `json:"catch,omitempty"`
	Value     json.RawMessage `json:"value,omitempty"`
	Ops       []op            `json:"ops,omitempty"`
	Branches  [][]op          `json:"branches,omitempty"`
	Inputs    []program       `json:"inputs,omitempty"`
}

type effect struct {
	Job    string `json:"job"`
	Name   string `json:"name"`
	Key    string `json:"key"`
	Number uint64 `json:"number"`
	// Reply is the JSON that the turn of a chat saves.
	Reply string `json:"reply,omitempty"`
}

type response struct {
	Value    json.RawMessage `json:"value,omitempty"`
	Code     string          `json:"code,omitempty"`
	Final    bool            `json:"final"`
	Usage    work.Units      `json:"usage,omitempty"`
	PauseKey string          `json:"pause_key,omitempty"`
	PauseMs  int             `json:"pause_ms,omitempty"`
}

func milliseconds(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// cluster is the worker's client.
var cluster *client.Client

func handlerOptions() (options []work.HandlerOption) {
	if os.Getenv("SCENARIO_VERSION") != "" {
		options = append(options, work.HandlerVersion(1))
	}
	if os.Getenv("SCENARIO_CHECKABLE") != "" {
		options = append(options, work.Checkable())
	}
	return options
}

func serve() error {
	c, err := client.Dial(nil)
	if err != nil {
		return err
	}
	defer c.Close()
	setting := func(name string) time.Duration {
		n, _ := strconv.Atoi(os.Getenv(name))
		return milliseconds(n)
	}
	kind := os.Getenv("SCENARIO_KIND")
	w := work.NewWorker(c, work.WithLeaseTTL(setting("SCENARIO_LEASE_MS")), work.WithDrainTimeout(setting("SCENARIO_DRAIN_MS")))
	cluster = c
	work.HandleWith(w, kind, func(ctx context.Context, run *work.Run, p program) ([]any, error) {
		if p.Deployed != nil && os.Getenv("SCENARIO_DEPLOYED") != "" {
			p.Ops = p.Deployed
		}
		values, err := interpret(ctx, run, p.Ops)
		if _, canceled := run.CancelRequested(); canceled && err != nil && !errors.Is(err, work.ErrWaiting) {
			_, cleanupErr := interpret(context.WithoutCancel(ctx), run, p.Cleanup)
			err = cmp.Or(cleanupErr, err)
		}
		return values, err
	}, handlerOptions()...)
	if os.Getenv("SCENARIO_SUBMIT") != "" {
		direct, err := client.Dial([]string{os.Getenv("SCENARIO_ADDRS")})
		if err != nil {
			return err
		}
		defer direct.Close()
		if _, err := work.Submit(context.Background(), direct, kind, nil); !errors.Is(err, registry.ErrPermissionDenied) {
			return fmt.Errorf("the submit at startup was not rejected: %v", err)
		}
	}
	if cron := os.Getenv("SCENARIO_CRON"); cron != "" {
		work.Schedule(w, kind, cron, kind, program{Ops: []op{}})
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return w.Run(ctx)
}

func interpret(ctx context.Context, run *work.Run, ops []op) ([]any, error) {
	values := []any{}
	for _, o := range ops {
		value, err := o.run(ctx, run)
		if failed, ok := errors.AsType[*work.StepError](err); ok && o.Catch {
			value, err = map[string]string{"caught": failed.Code}, nil
		}
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}

func (o op) run(ctx context.Context, run *work.Run) (any, error) {
	switch o.Op {
	case "step":
		return o.step(ctx, run)
	case "timer":
		_, err := work.Timer(ctx, run, o.Name, milliseconds(o.Ms)).Await(ctx)
		return nil, err
	case "signal":
		signal := work.OnSignal[bool](ctx, run, o.Name)
		if o.Ms > 0 {
			if first, err := work.Select(ctx, signal, work.Timer(ctx, run, o.Name+" timeout", milliseconds(o.Ms))); err != nil || first != signal {
				return "timeout", err
			}
		}
		return signal.Await(ctx)
	case "ask":
		return work.Question[bool](ctx, run, o.Name, milliseconds(o.Ms), func(ctx context.Context, number uint64) error {
			_, err := makeEffect(ctx, effect{Job: run.ID(), Name: o.Name, Number: number})
			return err
		}).Await(ctx)
	case "approve":
		prompt := work.Prompt{Title: o.Title, Payload: o.Value, Validate: true}
		return work.QuestionWith[bool](ctx, run, o.Name, milliseconds(o.Ms), prompt).Await(ctx)
	case "children":
		var children []*work.Future[any]
		for i, input := range o.Inputs {
			children = append(children, work.Spawn[any](ctx, run, fmt.Sprint(o.Name, " ", i), o.Kind, input, work.Attempts(1)))
		}
		return work.All(ctx, children...)
	case "parallel":
		return o.parallel(ctx, run)
	case "scope":
		return interpret(work.Scope(ctx, o.Name), run, o.Ops)
	case "version": // what is left of a version marker after the upgrade
		return o.Latest, nil
	case "long":
		return work.ShouldContinueAsNew(ctx, run, o.Name)
	case "continue":
		return nil, work.ContinueAsNew(ctx, run, program{Ops: o.Ops})
	case "progress":
		return nil, run.Progress(o.Value)
	case "write":
		_, err := io.WriteString(work.Stream(ctx, run, "out"), o.Name)
		return nil, err
	case "echo":
		return o.Value, nil
	case "exit":
		os.Exit(3)
	case "submit":
		_, err := work.Submit(ctx, cluster, o.Kind, nil)
		return nil, err
	case "block", "dawdle":
		time.Sleep(milliseconds(o.Ms))
		return nil, nil
	case "fail":
		return nil, response{Code: o.Code, Final: *o.Final}.err()
	case "swallow":
		if values, err := interpret(ctx, run, o.Ops); err == nil {
			return values, nil
		}
		return "swallowed", nil
	}
	return nil, fmt.Errorf("unknown operation %q", o.Op)
}

// parallel cancels the other branches on the first error.
func (o op) parallel(ctx context.Context, run *work.Run) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var branches []*work.Future[[]any]
	for i, branch := range o.Branches {
		branches = append(branches, work.Go(work.Scope(ctx, strconv.Itoa(i)), run, func(ctx context.Context) ([]any, error) {
			return interpret(ctx, run, branch)
		}))
	}
	return work.All(ctx, branches...)
}

// makesCalls is false for the operations that a step's function may have.
func (o op) makesCalls() bool { return o.Op != "write" && o.Op != "fail" }

func (o op) step(ctx context.Context, run *work.Run) (any, error) {
	options := []work.StepOption{work.StepTimeout(milliseconds(o.TimeoutMs)), work.StepTitle(o.Title)}
	if o.Attempts > 0 {
		options = append(options, work.StepAttempts(o.Attempts))
	}
	if o.BackoffMs > 0 {
		options = append(options, work.StepBackoff(milliseconds(o.BackoffMs), 0))
	}
	if len(o.LimitKeys) > 0 {
		options = append(options, work.StepLimitKeys(o.LimitKeys...))
	}
	if len(o.Estimate) > 0 {
		options = append(options, work.StepEstimate(o.Estimate))
	}
	if o.Once {
		options = append(options, work.StepOnce())
	}
	name, inside, after := o.Name, o.Ops, []op(nil)
	if slices.ContainsFunc(o.Ops, op.makesCalls) && !o.Once && os.Getenv("SCENARIO_NESTS") == "" {
		ctx, name, inside, after = work.Scope(ctx, o.Name), "begin", nil, o.Ops
	}
	value, err := work.Do(ctx, run, name, func(ctx context.Context) (any, error) {
		value, err := makeEffect(ctx, effect{Job: run.ID(), Name: o.Name, Key: work.IdempotencyKey(ctx)})
		if err != nil || len(inside) == 0 {
			return value, err
		}
		return interpret(ctx, run, inside)
	}, options...)
	if err != nil || len(after) == 0 {
		return value, err
	}
	return interpret(ctx, run, after)
}

func makeEffect(ctx context.Context, e effect) (json.RawMessage, error) {
	body, _ := json.Marshal(e)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("SCENARIO_URL"), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	var r response
	if err := json.NewDecoder(reply.Body).Decode(&r); err != nil {
		return nil, err
	}
	if len(r.Usage) > 0 {
		if err := work.ReportUsage(ctx, r.Usage); err != nil {
			return nil, err
		}
	}
	return r.Value, r.err()
}

func (r response) err() error {
	switch {
	case r.PauseKey != "":
		return work.PauseKey(r.PauseKey, milliseconds(r.PauseMs), nil)
	case r.Code == "":
		return nil
	case r.Final:
		return work.Fail(r.Code, nil)
	}
	return work.Code(r.Code, nil)
}
