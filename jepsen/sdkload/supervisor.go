package sdkload

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// supervisor runs the processes of a workload.
type supervisor struct {
	Options
	database *database
	// observe gets the reports of all processes.
	observe func(history.Report)

	// mu also guards the state of the workload.
	mu     sync.Mutex
	random *rand.Rand
	// changed is closed and replaced when that state changes.
	changed chan struct{}
}

func newSupervisor(options Options, database *database, observe func(history.Report)) *supervisor {
	return &supervisor{
		Options: options, database: database, observe: observe,
		random: rand.New(rand.NewPCG(options.Seed, 4000)), changed: make(chan struct{}),
	}
}

// supervise runs one process of a program after another, until ctx is done. During the load, harm
// injects faults into each, and returns the signal that ends it.
func (s *supervisor) supervise(ctx, load context.Context, from program, harm func(*process) syscall.Signal) error {
	for number := 0; ctx.Err() == nil; number++ {
		p, err := s.start(from, number)
		if err != nil {
			return err
		}
		signal := syscall.SIGTERM
		select {
		case <-p.ready:
			signal = harm(p)
		case <-p.exited:
		case <-ctx.Done():
		}
		if load.Err() != nil {
			signal = syscall.SIGTERM
			select {
			case <-p.exited:
			case <-ctx.Done():
			}
		}
		if err := p.end(signal); err != nil {
			return err
		}
		retry.Sleep(ctx, s.between(100*time.Millisecond, time.Second))
	}
	return nil
}

// update changes the state of the workload, and wakes the callers of await.
func (s *supervisor) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	close(s.changed)
	s.changed = make(chan struct{})
}

// await waits until a condition holds under s.mu, or ctx is done.
func (s *supervisor) await(ctx context.Context, condition func() bool) {
	for {
		s.mu.Lock()
		holds, changed := condition(), s.changed
		s.mu.Unlock()
		if holds {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// approach waits until a distance, which it reads under s.mu, is 0. It gives up if the run gets no closer.
func (s *supervisor) approach(ctx context.Context, remaining func() int) {
	for previous := math.MaxInt; previous > 0; {
		distance := previous
		patience, cancel := context.WithTimeout(ctx, finishTimeout)
		s.await(patience, func() bool {
			distance = remaining()
			return distance < previous
		})
		cancel()
		if distance == previous {
			return
		}
		previous = distance
	}
}

// draw returns a random number below n.
func (s *supervisor) draw(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(n)
}

func (s *supervisor) between(least, most time.Duration) time.Duration {
	return least + time.Duration(s.draw(int(most-least)))
}

// group is a set of goroutines that run until they are stopped.
type group struct {
	ctx    context.Context
	cancel context.CancelFunc
	all    sync.WaitGroup
	mu     sync.Mutex
	err    error
}

func newGroup() *group {
	g := new(group)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

func (g *group) run(task func(ctx context.Context) error) {
	g.all.Go(func() {
		err := task(g.ctx)
		g.mu.Lock()
		defer g.mu.Unlock()
		g.err = errors.Join(g.err, err)
	})
}

func (g *group) stop() error {
	g.cancel()
	g.all.Wait()
	return g.err
}
