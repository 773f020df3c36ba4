package client

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/connectivity"
)

const (
	// recentFailure is how long a failure counts against a connection.
	recentFailure = time.Minute
	// reconnectInterval limits the handshakes that a cluster without a leader has to serve.
	reconnectInterval = time.Second
)

// reconnectIfFailed replaces the connection of the current address, if the failover has come back to
// one that has just failed. The address may be a load balancer's, and then only a new connection
// reaches another node. Keepalive pings would not do: a node that is cut off from its peers answers
// them, and nodes disconnect a client that sends them often. The caller holds the lock.
func (t *targets) reconnectIfFailed() {
	old := t.given[t.current]
	if old == t.leader || time.Since(old.failedAt) > recentFailure || time.Since(t.reconnectedAt) < reconnectInterval {
		return
	}
	if old.conn.GetState() != connectivity.Ready {
		return // gRPC reconnects by itself, or the client is closed
	}
	t.redial(old)
	t.reconnectedAt = time.Now()
}

// redial gives an address a new connection. The caller holds the lock.
func (t *targets) redial(old *target) {
	if t.closed || !t.isCurrent(old) {
		return
	}
	if fresh, err := t.newTarget(old.addr); err == nil {
		t.replace(old, fresh)
	}
}

// replace makes fresh the endpoint of its address. The caller holds the lock.
func (t *targets) replace(old, fresh *target) {
	fresh.given, fresh.avoidUntil, fresh.otherClusterUntil = old.given, old.avoidUntil, old.otherClusterUntil
	t.byAddr[strings.ToLower(old.addr)] = fresh
	if old.given {
		t.given[slices.Index(t.given, old)] = fresh
	}
	if old == t.leader {
		t.leader = fresh
	}
	if old == t.fallback {
		t.fallback = nil
	}
	t.drain(old)
}

// drain closes an endpoint after its last call. The caller holds the lock.
func (t *targets) drain(old *target) {
	t.draining[old] = true
	t.closeIfDrained(old)
}

// release ends a use of an endpoint that pick has returned.
func (t *targets) release(used *target) {
	t.mu.Lock()
	defer t.mu.Unlock()
	used.users--
	t.closeIfDrained(used)
}

// closeIfDrained closes a replaced connection after its last call, because an interrupted write would
// have an unknown outcome. The caller holds the lock.
func (t *targets) closeIfDrained(old *target) {
	if old.users == 0 && t.draining[old] {
		delete(t.draining, old)
		// Closing can wait for a hung node.
		go old.close()
	}
}
