package run

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/netns"
	"github.com/holdfast-registry/holdfast/jepsen/vm"
)

// checkMachine tells why a node cannot run in a virtual machine with these options.
func (s *setup) checkMachine() error {
	switch {
	case s.VM == "":
		return nil
	case s.Net != NetNS:
		return errors.New("--vm needs --net " + NetNS)
	case s.TLS:
		return errors.New("--vm does not support --tls")
	case s.workload.SDKs && !s.workload.Locks:
		return fmt.Errorf("--vm does not support workload %s", s.Workload)
	}
	return vm.Check(s.VM)
}

// placeGuest makes one node run in a virtual machine, and leaves the others in their namespaces.
func (r *run) placeGuest(options *localcluster.Options, network *netns.Namespaces) (err error) {
	if r.world.Machine, err = vm.New(r.VM); err != nil {
		return err
	}
	options.Args = append(options.Args, nemesis.GuestTimeouts()...)
	options.Place = func(id string) (ip string, enter []string, err error) {
		if id != nemesis.GuestID {
			return network.Place(id)
		}
		ip, tap, err := network.AddTap(id)
		return ip, r.world.Machine.Command(tap), err
	}
	return nil
}

// configureGuest gives the node in the virtual machine the flags that the other nodes have.
func (r *run) configureGuest(shared []string) error {
	var peers []string
	for _, n := range r.cluster.Nodes() {
		peers = append(peers, n.ID+"="+n.Addr)
	}
	guest := r.cluster.Node(0)
	flags := []string{"--id", guest.ID, "--http-addr", guest.HTTPAddr, "--peers", strings.Join(peers, ","), "--insecure"}
	return r.world.Machine.Configure(guest.Bind, append(flags, shared...))
}

// paceCall limits a client to ten calls a second. While a node on the host leads, the log would
// otherwise grow faster than the guest's emulated CPU can apply it.
func paceCall(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	time.Sleep(100 * time.Millisecond)
	return invoke(ctx, method, request, response, conn, options...)
}
