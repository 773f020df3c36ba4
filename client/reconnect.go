package client

import (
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
// them, and released nodes disconnect a client that sends them often. The caller holds the lock.
func (t *targets) reconnectIfFailed() {
	old := t.given[t.current]
	if old == t.leader || time.Since(old.failedAt) > recentFailure || time.Since(t.reconnectedAt) < reconnectInterval {
		return
	}
	if old.conn.GetState() != connectivity.Ready {
		return // gRPC reconnects by itself, or the client is closed
	}
	fresh, err := t.add(old.addr)
	if err != nil {
		return
	}
	fresh.given, fresh.avoidUntil, fresh.otherClusterUntil = true, old.avoidUntil, old.otherClusterUntil
	t.given[t.current], t.reconnectedAt = fresh, time.Now()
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
		go old.conn.Close()
	}
}
