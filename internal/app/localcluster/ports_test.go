package localcluster

import (
	"net"
	"testing"
)

func TestFreePorts_ReservesThemForANode(t *testing.T) {
	first, err := FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	for _, port := range []int{first, first + 1} {
		// Only the operating system holds the reservation, so another process would be rejected too.
		if reserve(port) {
			t.Errorf("port %d was reserved twice", port)
		}
		listener, err := net.Listen("tcp", loopback(port))
		if err != nil {
			t.Fatalf("a node cannot listen on its port: %v", err)
		}
		listener.Close()
	}
}
