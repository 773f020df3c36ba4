package transport

import (
	"context"
	"net/http/httptest"
	"reflect"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

var aSeen = registry.Seen{Positions: []registry.Position{{Revision: 5, Word: 1 << 52}, {Revision: 1 << 60, Word: 2}}, FencingToken: 7}

// TestTheLeaderHearsWhatACallerHasSeen: only where that matters, and through another node
// too.
func TestTheLeaderHearsWhatACallerHasSeen(t *testing.T) {
	nodes := newTwoNodes(t)
	sent := map[string]string{wire.ClusterKey: "ours"}
	wire.AppendSeen(sent, aSeen)
	for method, matters := range map[string]bool{"ClaimNext": true, "ClaimProcessLease": true, "ReclaimProcessLease": true, "Batch": true, "AppendEvent": false} {
		var got *registry.Seen
		nodes.leader.set(nil, func(ctx context.Context) { got = registry.OptionsFrom(ctx).Seen })
		if _, err := rowOf(t, method).call(metadata.NewOutgoingContext(within(t), metadata.New(sent)), nodes.to); err != nil {
			t.Fatalf("%s: %v", method, err)
		}
		if (got != nil) != matters || matters && !reflect.DeepEqual(*got, aSeen) {
			t.Errorf("%s: the leader heard %+v", method, got)
		}
	}
}

func TestWhatACallerOverHTTPHasSeen(t *testing.T) {
	for name, c := range map[string]struct {
		cluster, positions, token string
		want                      *registry.Seen
		refused                   string
	}{
		"nothing":                   {cluster: "ours"},
		"positions":                 {"ours", "5.4503599627370496, 1152921504606846976.2", "7", &aSeen, ""},
		"one that names no cluster": {"", "5.1", "7", nil, ""},
		"no word":                   {"ours", "5", "", nil, wire.PositionKey},
		"no numbers":                {"ours", "a.b", "", nil, wire.PositionKey},
		"a token that is none":      {"ours", "5.1", "-7", nil, wire.FencingKey},
	} {
		t.Run(name, func(t *testing.T) {
			r := httptest.NewRequestWithContext(t.Context(), "POST", "/api/v1/ClaimNext", nil)
			for header, value := range map[string]string{"Holdfast-Cluster": c.cluster, "Holdfast-Position": c.positions, "Holdfast-Fencing-Token": c.token} {
				if value != "" {
					r.Header.Set(header, value)
				}
			}
			got, err := wire.SeenFrom(HTTPContext(r))
			if !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %+v", got)
			}
			if (err != nil) != (c.refused != "") || err != nil && registry.AsError(err).Fields.Field != c.refused {
				t.Errorf("error %v", err)
			}
		})
	}
}
