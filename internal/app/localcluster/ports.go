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

// given holds the ports already allocated. They may be free now, but a node will listen on them
// when it starts or restarts.
var given = struct {
	sync.Mutex
	ports map[int]bool
}{ports: make(map[int]bool)}

// maxGiven bounds given, so that there are always ports left to choose.
const maxGiven = (highestPort - lowestPort) / 2

// FreePorts returns a free port such that the ports at the given offsets from it are free too. This
// process will not be given them again for a long time, but another process may take them.
func FreePorts(distances ...int) (int, error) {
	for range 1000 {
		first := lowestPort + rand.IntN(highestPort-lowestPort)
		ports := []int{first}
		for _, distance := range distances {
			ports = append(ports, first+distance)
		}
		if take(ports) {
			return first, nil
		}
	}
	return 0, errNoPorts
}

// take reserves the ports if all of them are free.
func take(ports []int) bool {
	given.Lock()
	defer given.Unlock()
	for _, port := range ports {
		if given.ports[port] {
			return false
		}
		l, err := net.Listen("tcp", loopback(port))
		if err != nil {
			return false
		}
		l.Close()
	}
	if len(given.ports) > maxGiven {
		clear(given.ports)
	}
	for _, port := range ports {
		given.ports[port] = true
	}
	return true
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

var errNoPorts = errors.New("too few free ports on the loopback address")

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
