package client

import (
	"context"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	// lookupInterval is how often a name is looked up while its connection is not established.
	lookupInterval = 500 * time.Millisecond
	// calmInterval takes its place for a connection that keeps failing while the client does not need
	// it, such as one to a leader whose name resolves only inside the cluster.
	calmInterval = 30 * time.Second
)

// hasBuiltinDNS reports whether the scheme "dns" has gRPC's resolver, and not one of the application.
// Only the type tells, because the application may register its own before this package is initialized.
func hasBuiltinDNS() bool {
	of := reflect.TypeOf(resolver.Get("dns"))
	return of.Kind() == reflect.Pointer && of.Elem().PkgPath() == "google.golang.org/grpc/internal/resolver/dns"
}

// isName reports whether the host of an address has to be looked up.
func isName(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	_, notIP := netip.ParseAddr(host)
	return host != "" && notIP != nil
}

// freshDNS builds the resolver of one connection. gRPC's own waits 30 s between lookups, and so
// keeps dialing the old IP address of a node that has moved. Under the same scheme, a proxy still
// gets the name, and a user's dialer the IP address.
type freshDNS struct {
	lookUp    func(ctx context.Context, host string) ([]string, error)
	conn      *grpc.ClientConn
	troubleAt *instant
}

func (*freshDNS) Scheme() string { return "dns" }

// Build is called by the first use of the connection, so conn is set by then.
func (d *freshDNS) Build(target resolver.Target, to resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	host, port, err := net.SplitHostPort(target.Endpoint())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go d.resolve(ctx, host, port, to)
	return stopLookups(cancel), nil
}

// resolve looks a name up whenever the connection is being dialed, until ctx is done. gRPC tries all
// addresses, a quarter of a second apart.
func (d *freshDNS) resolve(ctx context.Context, host, port string, to resolver.ClientConn) {
	var known []string
	for ctx.Err() == nil {
		found, err := d.lookUp(ctx, host)
		sorted := slices.Sorted(slices.Values(found))
		if err != nil {
			to.ReportError(err) // gRPC keeps dialing the addresses that it has
		} else if !slices.Equal(sorted, known) { // an update starts over at the first address
			known = sorted
			_ = to.UpdateState(stateOf(found, port)) // only an empty list is rejected
		}
		d.awaitNextLookup(ctx)
	}
}

func (d *freshDNS) awaitNextLookup(ctx context.Context) {
	for began := time.Now(); retry.Sleep(ctx, lookupInterval); {
		state := d.conn.GetState()
		for (state == connectivity.Ready || state == connectivity.Idle) && d.conn.WaitForStateChange(ctx, state) {
			state = d.conn.GetState()
		}
		if state == connectivity.Connecting || d.troubleAt.isWithin(calmInterval/3) || time.Since(began) >= calmInterval {
			return
		}
	}
}

func stateOf(ips []string, port string) (state resolver.State) {
	for _, ip := range ips {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: net.JoinHostPort(ip, port)})
	}
	return state
}

// stopLookups is gRPC's handle of a resolver.
type stopLookups context.CancelFunc

func (stopLookups) ResolveNow(resolver.ResolveNowOptions) {}

func (stop stopLookups) Close() { stop() }
