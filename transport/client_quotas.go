package transport

import (
	"cmp"
	"container/list"
	"context"
	"net"
	"sync"

	"google.golang.org/grpc/peer"

	"github.com/holdfast-registry/holdfast/registry"
)

// Limits bounds the connections, calls and memory that clients may use on a node. Zero values
// select the defaults.
type Limits struct {
	// Connections is the maximum number of client connections. It is capped at half of the file
	// descriptor limit; the rest is reserved for peers and the Raft log.
	Connections int
	// RequestBytes is the memory budget for in-flight requests. Partially received requests may use
	// four times as much, because the only way to reject one is to close its connection.
	RequestBytes uint64
	// Calls is the maximum number of in-flight calls, including long polls.
	Calls int
}

// Defaults for [Limits]. An idle connection uses 21 KB, and a waiting call 40 KB.
const (
	DefaultConnections  = 10_000
	DefaultRequestBytes = 64 << 20
	DefaultCalls        = 20_000
)

// Filled returns the effective limits, with defaults and the file descriptor cap applied.
func (l Limits) Filled() Limits {
	l.Connections = cmp.Or(l.Connections, DefaultConnections)
	l.RequestBytes = cmp.Or(l.RequestBytes, DefaultRequestBytes)
	l.Calls = cmp.Or(l.Calls, DefaultCalls)
	l.Connections = min(l.Connections, maxFiles()/2)
	return l
}

// hostOf returns the host of a remote address. Per-caller limits are keyed by host until the caller
// has authenticated.
func hostOf(remote net.Addr) string {
	host, _, err := net.SplitHostPort(remote.String())
	if err != nil {
		return remote.String()
	}
	return host
}

// callerOfCall returns the caller's name, or its host if it has not authenticated.
func callerOfCall(ctx context.Context) string {
	if caller := callerOf(ctx); caller != nil {
		return caller.Name
	}
	if p, ok := peer.FromContext(ctx); ok {
		return hostOf(p.Addr)
	}
	return ""
}

// quota limits concurrent connections, calls or streams. A single caller may use half of it.
type quota struct {
	field string
	limit int

	mu       sync.Mutex
	all      int
	byCaller map[string]int
}

func newQuota(field string, limit int) *quota {
	return &quota{field: field, limit: limit, byCaller: make(map[string]int)}
}

// take acquires one unit, or returns Overloaded.
func (q *quota) take(caller string) *registry.Error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if refused := q.exceeded(caller, 1); refused != nil {
		return refused
	}
	q.all++
	q.byCaller[caller]++
	return nil
}

// exceeded returns an error if n more units would exceed the quota. The lock must be held.
func (q *quota) exceeded(caller string, n int) *registry.Error {
	if all := q.all + n; all > q.limit {
		return overLimit(q.field, uint64(q.limit), uint64(all), "this node has reached its limit of %d %s: try another node", q.limit, q.field)
	}
	if share, has := (q.limit+1)/2, q.byCaller[caller]+n; has > share {
		return overLimit(q.field, uint64(share), uint64(has), "%s has reached the per-caller limit of %d %s on this node: close some, or try another node", caller, share, q.field)
	}
	return nil
}

// count acquires one unit regardless of the limit. judge checks the limit afterwards.
func (q *quota) count(caller string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.all++
	q.byCaller[caller]++
}

func (q *quota) judge(caller string) *registry.Error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.exceeded(caller, 0)
}

func (q *quota) hasRoom(caller string, n int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.exceeded(caller, n) == nil
}

func (q *quota) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.all >= q.limit
}

// give releases n units.
func (q *quota) give(caller string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.all -= n
	q.byCaller[caller] -= n
	if q.byCaller[caller] <= 0 {
		delete(q.byCaller, caller)
	}
}

// newest is a bounded set of connections that closes the oldest when it is full.
type newest struct {
	limit int
	mu    sync.Mutex
	order list.List
}

// add returns a function that removes the connection, and whether another one was evicted.
func (n *newest) add(conn net.Conn) (remove func(), closed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if closed = n.order.Len() >= n.limit; closed {
		n.order.Remove(n.order.Front()).(net.Conn).Close()
	}
	place := n.order.PushBack(conn)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.order.Remove(place)
	}, closed
}

func (n *newest) closeAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for e := n.order.Front(); e != nil; e = e.Next() {
		e.Value.(net.Conn).Close()
	}
}
