//go:build !linux

package transport

import (
	"net"
	"time"
)

// setTCPUserTimeout does nothing without TCP_USER_TIMEOUT. After a partition, calls wait for TCP's
// retransmissions.
func setTCPUserTimeout(net.Conn, time.Duration) {}
