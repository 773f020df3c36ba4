package transport

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
)

// pagesPerCaller limits a caller's concurrent list pages, each counted from the request until the
// response has been sent. Further calls wait.
const pagesPerCaller = 4

// pageLimiter limits concurrent list pages per caller. Each page takes up to 1 MiB, and
// milliseconds of CPU time that heartbeats and short calls need.
type pageLimiter struct {
	cpu cpuSlots

	mu      sync.Mutex
	callers map[string]*callerPages
}

type callerPages struct {
	inFlight chan struct{}
	// calls counts the calls that hold or wait for a slot.
	calls int
}

func newPageLimiter(cpu cpuSlots) *pageLimiter {
	return &pageLimiter{cpu: cpu, callers: make(map[string]*callerPages)}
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
	done = connOfCall(ctx).untilClosed(done)
	answer, err := handle(ctx, request)
	if err != nil {
		done()
		return nil, err
	}
	if local := localCallOf(ctx); local != nil {
		context.AfterFunc(local.request, done)
		return answer, nil
	}
	defer l.cpu.take()()
	page, err := encodePage(answer)
	if err != nil {
		done()
		return nil, err
	}
	page.sent = done
	return page, nil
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
		if pages.calls--; pages.calls == 0 {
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

// page is an encoded response. gRPC calls Put once the last byte has been sent.
type page struct {
	mem.BufferPool
	bytes *[]byte
	sent  func() // called by Put
}

func encodePage(answer any) (*page, error) {
	message := answer.(protobuf.Message)
	pool, size := mem.DefaultBufferPool(), protobuf.Size(message)
	// gRPC never calls Put for buffers of less than a KB.
	bytes := pool.Get(max(size, 4096))
	encoded, err := protobuf.MarshalOptions{UseCachedSize: true}.MarshalAppend((*bytes)[:0], message)
	if err != nil {
		pool.Put(bytes)
		return nil, err
	}
	*bytes = encoded
	return &page{BufferPool: pool, bytes: bytes}, nil
}

// Put implements mem.BufferPool.
func (p *page) Put(bytes *[]byte) {
	p.BufferPool.Put(bytes)
	if p.sent != nil {
		p.sent()
	}
}

// pageCodec extends gRPC's protobuf codec. It sends an encoded page as is, and it rejects oversized
// pipeline messages before decoding, which would multiply their memory use.
type pageCodec struct{ encoding.CodecV2 }

func newPageCodec() pageCodec { return pageCodec{encoding.GetCodecV2(proto.Name)} }

// Marshal implements encoding.CodecV2.
func (c pageCodec) Marshal(v any) (mem.BufferSlice, error) {
	if p, ok := v.(*page); ok {
		return mem.BufferSlice{mem.NewBuffer(p.bytes, p)}, nil
	}
	return c.CodecV2.Marshal(v)
}

// Unmarshal implements encoding.CodecV2.
func (c pageCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if _, ok := v.(*pb.CarryRequest); ok && data.Len() > pipeline.MaxMessageBytes {
		return fmt.Errorf("the message has %d bytes, more than the %d allowed", data.Len(), pipeline.MaxMessageBytes)
	}
	return c.CodecV2.Unmarshal(data, v)
}
