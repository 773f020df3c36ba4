package localcluster

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// Node ports lie below the ephemeral port range, where an outgoing connection could take a node's
// port while the node is down.
const (
	lowestPort  = 12_000
	highestPort = 30_000
)

// reservations holds a UDP socket for each allocated port, the oldest first. The TCP port stays free
// for a node that starts or restarts later, but no process allocates it again: the UDP socket is a
// lock that the operating system releases when this process exits.
var reservations struct {
	sync.Mutex
	sockets []net.PacketConn
}

// maxReservations bounds the open sockets of a process that starts many clusters.
const maxReservations = 2000

// FreePorts reserves a free port such that the ports at the given offsets from it are free too.
func FreePorts(distances ...int) (int, error) {
	for range 1000 {
		first := lowestPort + rand.IntN(highestPort-lowestPort)
		reserved := reserve(first)
		for _, distance := range distances {
			reserved = reserved && (distance == 0 || reserve(first+distance))
		}
		if reserved {
			return first, nil
		}
	}
	return 0, errors.New("too few free ports on the loopback address")
}

// reserve reports whether the port was free, and is now reserved.
func reserve(port int) bool {
	socket, err := net.ListenPacket("udp", loopback(port))
	if err != nil {
		return false
	}
	listener, err := net.Listen("tcp", loopback(port))
	if err != nil {
		socket.Close()
		return false
	}
	listener.Close()

	reservations.Lock()
	defer reservations.Unlock()
	reservations.sockets = append(reservations.sockets, socket)
	if len(reservations.sockets) > maxReservations {
		reservations.sockets[0].Close()
		reservations.sockets = reservations.sockets[1:]
	}
	return true
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// FreeAddrs returns unused loopback addresses; see [FreePorts].
func FreeAddrs(count int) ([]string, error) {
	var addrs []string
	for range count {
		port, err := FreePorts()
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, loopback(port))
	}
	return addrs, nil
}
