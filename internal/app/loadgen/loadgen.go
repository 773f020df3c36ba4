// Package loadgen generates load on a registry and measures throughput and latency. It backs
// `holdfast bench`, and works with any [registry.Registry], including the Go client.
package loadgen

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/registry"
)

// Config configures a [Run].
type Config struct {
	// Workload is one of [Workloads].
	Workload string
	// Callers is the number of concurrent callers.
	Callers int
	// Time is the duration of the measurement, which starts after WarmUp.
	Time   time.Duration
	WarmUp time.Duration
	// Rate is the number of iterations due per second (an open loop). Latency counts from when an
	// iteration was due, which avoids coordinated omission. With 0, each caller starts an iteration
	// as soon as its previous one finishes (a closed loop).
	Rate float64
	// PayloadBytes is the size of an event's payload.
	PayloadBytes int
	// Prefix is the prefix of all process IDs.
	Prefix string
	// Progress, if not nil, is called about once a second.
	Progress func(Progress)
}

// Progress is an interim report of a run.
type Progress struct {
	WarmingUp  bool
	Elapsed    time.Duration
	Iterations uint64
	Errors     uint64
}

// Result is the result of a run. Latencies are per iteration: a whole lifecycle in the lifecycle
// workload, and one call in the others.
type Result struct {
	Workload string  `json:"workload"`
	Callers  int     `json:"callers"`
	Loop     string  `json:"loop"`
	Rate     float64 `json:"rate,omitempty"`
	Seconds  float64 `json:"seconds"`
	// Ops counts successful calls. A lifecycle has six.
	Ops              uint64            `json:"ops"`
	OpsPerSecond     float64           `json:"ops_per_s"`
	Lifecycles       uint64            `json:"lifecycles"`
	LifecyclesPerSec float64           `json:"lifecycles_per_s"`
	Errors           uint64            `json:"errors"`
	ErrorCodes       map[string]uint64 `json:"error_codes,omitempty"`
	LatencyMs        Latency           `json:"latency_ms"`
}

// Latency is in milliseconds.
type Latency struct {
	Mean float64 `json:"mean"`
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99_9"`
	Max  float64 `json:"max"`
}

// The limits and the precision of the histograms.
const (
	minLatencyUs  = 1
	maxLatencyUs  = 10 * 60 * 1_000_000
	latencyDigits = 3
)

// caller is one load-generating goroutine and its measurements.
type caller struct {
	run      *run
	number   int
	workload iterate

	mu         sync.Mutex
	iterations uint64
	ops        uint64
	errors     map[string]uint64
	failed     uint64
	latency    *hdrhistogram.Histogram
}

// run is shared by the callers.
type run struct {
	config   Config
	registry registry.Registry
	begin    time.Time
	// Only iterations between measureFrom and end count.
	measureFrom, end time.Time
}

// Run generates load on r. It returns an error only if setup fails; failed calls are counted in the
// result.
func Run(ctx context.Context, r registry.Registry, config Config) (Result, error) {
	setUp, ok := workloads[config.Workload]
	if !ok {
		return Result{}, fmt.Errorf("unknown workload %q", config.Workload)
	}
	shared := &run{config: config, registry: r}
	callers := newCallers(shared)
	if err := setUpAll(ctx, callers, setUp); err != nil {
		return Result{}, fmt.Errorf("set up %s: %w", config.Workload, err)
	}
	shared.begin = time.Now()
	shared.measureFrom = shared.begin.Add(config.WarmUp)
	shared.end = shared.measureFrom.Add(config.Time)
	ctx, cancel := context.WithDeadline(ctx, shared.end.Add(drainTime))
	defer cancel()
	var working sync.WaitGroup
	for _, c := range callers {
		working.Go(func() { c.repeat(ctx) })
	}
	finished := make(chan struct{})
	go func() {
		working.Wait()
		close(finished)
	}()
	if config.Progress != nil {
		shared.report(callers, finished)
	}
	<-finished
	return shared.result(callers), nil
}

// drainTime is how long in-flight calls have to finish after the run.
const drainTime = 10 * time.Second

func newCallers(shared *run) []*caller {
	callers := make([]*caller, shared.config.Callers)
	for i := range callers {
		callers[i] = &caller{
			run: shared, number: i, errors: map[string]uint64{},
			latency: hdrhistogram.New(minLatencyUs, maxLatencyUs, latencyDigits),
		}
	}
	return callers
}

// maxSetups bounds how many callers are set up at a time.
const maxSetups = 64

func setUpAll(ctx context.Context, callers []*caller, setUp setUpWorkload) error {
	var setups errgroup.Group
	setups.SetLimit(maxSetups)
	for _, c := range callers {
		setups.Go(func() (err error) {
			c.workload, err = setUp(ctx, c)
			return err
		})
	}
	return setups.Wait()
}

// repeat repeats the workload until the run is over.
func (c *caller) repeat(ctx context.Context) {
	var interval time.Duration
	due := c.run.begin
	if rate := c.run.config.Rate; rate > 0 {
		interval = time.Duration(float64(c.run.config.Callers) / rate * float64(time.Second))
		// Stagger the callers across one interval.
		due = due.Add(interval * time.Duration(c.number) / time.Duration(c.run.config.Callers))
	}
	for ctx.Err() == nil {
		if interval == 0 {
			due = time.Now()
		} else if wait := time.Until(due); wait > 0 {
			time.Sleep(wait)
		}
		if !due.Before(c.run.end) {
			return
		}
		ops, err := c.workload(ctx)
		c.record(due, time.Now(), ops, err)
		due = due.Add(interval)
	}
}

// record counts an iteration, unless it was due during the warm-up or, in a closed loop, finished
// after the run.
func (c *caller) record(due, done time.Time, ops uint64, err error) {
	if due.Before(c.run.measureFrom) || (c.run.config.Rate <= 0 && done.After(c.run.end)) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ops += ops
	if err != nil {
		c.failed++
		c.errors[registry.CodeOf(err).String()]++
		return
	}
	c.iterations++
	us := max(minLatencyUs, min(maxLatencyUs, done.Sub(due).Microseconds()))
	_ = c.latency.RecordValue(us) // fails only beyond the limits
}

// report calls Progress about once a second until finished is closed.
func (r *run) report(callers []*caller, finished <-chan struct{}) {
	for ticks := time.Tick(time.Second); ; {
		select {
		case <-finished:
			return
		case <-ticks:
			p := Progress{Elapsed: time.Since(r.begin), WarmingUp: time.Now().Before(r.measureFrom)}
			for _, c := range callers {
				c.mu.Lock()
				p.Iterations += c.iterations
				p.Errors += c.failed
				c.mu.Unlock()
			}
			r.config.Progress(p)
		}
	}
}

func (r *run) result(callers []*caller) Result {
	result := Result{Workload: r.config.Workload, Callers: len(callers), Loop: "closed", Seconds: r.config.Time.Seconds()}
	if r.config.Rate > 0 {
		result.Loop, result.Rate = "open", r.config.Rate
	}
	latency := hdrhistogram.New(minLatencyUs, maxLatencyUs, latencyDigits)
	for _, c := range callers {
		latency.Merge(c.latency)
		result.Ops += c.ops
		result.Errors += c.failed
		if r.config.Workload == workloadLifecycle {
			result.Lifecycles += c.iterations
		}
		for code, n := range c.errors {
			if result.ErrorCodes == nil {
				result.ErrorCodes = map[string]uint64{}
			}
			result.ErrorCodes[code] += n
		}
	}
	result.OpsPerSecond = float64(result.Ops) / result.Seconds
	result.LifecyclesPerSec = float64(result.Lifecycles) / result.Seconds
	ms := func(us int64) float64 { return float64(us) / 1000 }
	result.LatencyMs = Latency{
		Mean: latency.Mean() / 1000, P50: ms(latency.ValueAtQuantile(50)), P90: ms(latency.ValueAtQuantile(90)),
		P99: ms(latency.ValueAtQuantile(99)), P999: ms(latency.ValueAtQuantile(99.9)), Max: ms(latency.Max()),
	}
	return result
}
