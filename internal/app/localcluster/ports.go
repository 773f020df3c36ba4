package localcluster

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// The ports of nodes lie below the ranges that systems give to outgoing
// connections. A port from there could be taken while its node is down.
const (
	lowestPort  = 12_000
	highestPort = 30_000
)

// given are the ports that were chosen before. Nothing may listen on them now, but
// something will: a node that is to be started, or started again.
var given = struct {
	sync.Mutex
	ports map[int]bool
}{ports: make(map[int]bool)}

// maxGiven bounds what is remembered, so that there are always others to choose.
const maxGiven = (highestPort - lowestPort) / 2

// FreePorts finds a port that is free together with the ones that are at these
// distances from it. This process is given none of them again for a long time.
// Another program may take one of them afterwards.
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

// take remembers the ports as given, if all of them are free.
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

// FreeAddrs finds loopback addresses that nothing listens on: see FreePorts.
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
