package transport

import (
	"context"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// pagesPerCaller limits a caller's concurrent list pages, each counted from the request until the
// response has been sent. Further calls wait.
const pagesPerCaller = 4

// pageLimiter limits concurrent list pages per caller. Each page takes up to 1 MiB, and
// milliseconds of CPU time that heartbeats and short calls need.
type pageLimiter struct {
	cpu  cpuSlots
	gate *authGate

	mu      sync.Mutex
	callers map[string]*callerPages
}

type callerPages struct {
	inFlight chan struct{}
	// calls counts the calls that hold or wait for a slot.
	calls int
}

func newPageLimiter(cpu cpuSlots, gate *authGate) *pageLimiter {
	return &pageLimiter{cpu: cpu, gate: gate, callers: make(map[string]*callerPages)}
}

// cpuSlots limits the goroutines that convert or encode pages to GOMAXPROCS - 1. When all
// processors are busy, Go polls the network only every 10 ms, which delays heartbeats.
type cpuSlots chan struct{}

// longWork is how long a slot may be held without a cooldown.
const longWork = time.Millisecond

func newCPUSlots() cpuSlots { return make(cpuSlots, max(1, runtime.GOMAXPROCS(0)-1)) }

// take waits for a slot. After long work the slot stays taken for the same time again, to leave the
// garbage collector time to free the page.
func (s cpuSlots) take() (leave func()) {
	s <- struct{}{}
	began := time.Now()
	return func() {
		if worked := time.Since(began); worked > longWork {
			time.AfterFunc(worked, func() { <-s })
			return
		}
		<-s
	}
}

// wantsPage reports whether a call requests a list page.
func wantsPage(request any) bool {
	_, ok := request.(interface{ GetPage() *pb.PageRequest })
	return ok
}

// wait is an interceptor that blocks a list call while its caller has pagesPerCaller pages in
// flight.
func (l *pageLimiter) wait(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if !wantsPage(request) {
		return handle(ctx, request)
	}
	done, err := l.take(ctx, callerOfCall(ctx))
	if err != nil {
		return nil, err
	}
	// A caller can keep a call queued for as long as it leaves its earlier pages unread.
	if l.gate.recheckToken(ctx) != nil {
		done()
		return nil, tooManyPages()
	}
	done = connOfCall(ctx).untilClosed(done)
	answer, err := handle(ctx, request)
	if err != nil {
		done()
		return nil, err
	}
	if localCallOf(ctx) == nil { // which encodes the page here
		defer l.cpu.take()()
	}
	return whenSent(ctx, answer, done)
}

// take waits for one of the caller's page slots. done releases it.
func (l *pageLimiter) take(ctx context.Context, caller string) (done func(), err error) {
	l.mu.Lock()
	pages := l.callers[caller]
	if pages == nil {
		pages = &callerPages{inFlight: make(chan struct{}, pagesPerCaller)}
		l.callers[caller] = pages
	}
	pages.calls++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		pages.calls--
		if pages.calls == 0 {
			delete(l.callers, caller)
		}
	}
	select {
	case pages.inFlight <- struct{}{}:
		return sync.OnceFunc(func() {
			<-pages.inFlight
			leave()
		}), nil
	case <-ctx.Done():
		leave()
		return nil, tooManyPages()
	}
}

func tooManyPages() *registry.Error {
	return registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "pages", Limit: new(uint64(pagesPerCaller)), RetryAfterMs: new(uint64(retryHintMs))},
		"the call was canceled or timed out while queued: a caller may fetch %d list pages at a time", pagesPerCaller)
}
