package cluster

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
)

func newTestIdentity(t *testing.T, nodeID string) (*Identity, raft.StableStore) {
	t.Helper()
	store := raft.NewInmemStore()
	i, err := openIdentity(notFoundAsBolt{store}, nodeID)
	if err != nil {
		t.Fatal(err)
	}
	return i, notFoundAsBolt{store}
}

// notFoundAsBolt answers a missing key as the bolt store does.
type notFoundAsBolt struct{ *raft.InmemStore }

func (s notFoundAsBolt) Get(key []byte) ([]byte, error) {
	value, err := s.InmemStore.Get(key)
	if err != nil && err.Error() == "not found" {
		return nil, nil
	}
	return value, err
}

func mustRefuse(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("%v, want a refusal that says %q", err, text)
	}
}

func TestIdentity(t *testing.T) {
	t.Run("a folder gets the id of a cluster once, and keeps it with the founding", func(t *testing.T) {
		i, store := newTestIdentity(t, "n1")
		founding := &Founding{First: 7, Members: []FirstMember{{ID: "n1", Addr: "a:1", InstanceID: "i1"}}}
		if err := i.belong("c", founding, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		mustRefuse(t, i.belong("d", nil, func() error { return nil }), "already belongs to cluster "+clusterIDOf("c"))
		again, err := openIdentity(store, "n1")
		if err != nil {
			t.Fatal(err)
		}
		if clusterID, kept := again.founding(); clusterID != clusterIDOf("c") || !reflect.DeepEqual(kept, founding) {
			t.Errorf("%s, %+v", clusterID, kept)
		}
		_, err = openIdentity(store, "n2")
		mustRefuse(t, err, "belongs to node n1")
	})
	t.Run("nobody sees the cluster id before the first log entry is written, nor before raft runs", func(t *testing.T) {
		i, _ := newTestIdentity(t, "n1")
		i.opened(new(handshaker))
		shown := func() string {
			clusterID, _, _ := i.Self()
			return clusterID
		}
		err := i.belong("c", nil, func() error {
			if shown() != "" {
				t.Error("it is shown before")
			}
			return nil
		})
		if err != nil || shown() != clusterIDOf("c") {
			t.Errorf("%q, %v", shown(), err)
		}
		i.opened(nil)
		if shown() != "" {
			t.Error("it is shown while raft does not run")
		}
	})
	t.Run("the state of another cluster is refused", func(t *testing.T) {
		i, _ := newTestIdentity(t, "n1")
		if err := i.belong("c", nil, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		mustRefuse(t, i.checkState("d"), "the state belongs to cluster d")
		if err := errors.Join(i.checkState(clusterIDOf("c")), i.checkState("")); err != nil {
			t.Error(err)
		}
	})
}

func TestTakeover_DuringTheBootstrapHasItsRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		identity, _ := newTestIdentity(t, "n1")
		n := &Node{env: new(env), identity: identity, replica: &replica{machine: fsm.NewMachine()}}
		takeovers := make(chan *fsm.Takeover, 1)
		err := identity.belong("c", &Founding{First: 7}, func() error {
			go func() { takeovers <- n.takeover() }()
			synctest.Wait()
			return nil
		})
		if got := <-takeovers; err != nil || got.ClusterID != clusterIDOf("c") || got.Floor != 7 {
			t.Errorf("got %+v and %v", got, err)
		}
	})
}

// TestHandshake_IgnoresUntrustedGreetings: anybody can dial a node and greet it.
func TestHandshake_IgnoresUntrustedGreetings(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, nil)
		n := c.leader()
		clusterID, _, _ := n.identity.Self()
		other := c.others(n)[0].config.ID
		lie := func(g greeting) []byte {
			text, err := json.Marshal(g)
			if err != nil {
				t.Fatal(err)
			}
			return text
		}
		addrs := n.identity.Addresses(other)
		n.identity.Greeted(other, "a stranger", false, lie(greeting{Addr: "stranger:1", ClusterID: clusterID, Standing: standingRemoved}))
		if after := n.identity.Addresses(other); !reflect.DeepEqual(after, addrs) {
			t.Errorf("a stranger moved %s from %v to %v", other, addrs, after)
		}
		// A node that was removed still has a certificate.
		n.identity.Greeted("n9", "of a removed node", true, lie(greeting{ClusterID: clusterID, Standing: standingRemoved}))
		if _, err := n.RegisterProcess(t.Context(), registration("p")); err != nil {
			t.Errorf("a stranger stopped the node: %v", err)
		}
		_, _, known := c.node(other).identity.Self()
		n.identity.Greeted(other, known, false, lie(greeting{Addr: "moved:1", ClusterID: clusterID}))
		if after := n.identity.Addresses(other); !slices.Contains(after, "moved:1") {
			t.Errorf("a member that moved is looked for at %v", after)
		}

		waiting, _ := newTestIdentity(t, "n1")
		waiting.opened(&handshaker{env: &env{config: Config{Founders: []Peer{{ID: "n1"}, {ID: "n2"}}}}})
		waiting.Greeted("n2", "a stranger", false, lie(greeting{Peers: []string{"n1", "n2"}}))
		if _, ok := waiting.lastGreeting("n2"); ok {
			t.Error("a node that waits for its peers believes whoever dials in")
		}
		waiting.Greeted("n2", "i2", true, lie(greeting{Peers: []string{"n1", "n2"}}))
		if _, ok := waiting.lastGreeting("n2"); !ok {
			t.Error("it does not believe those that it dialed")
		}
		waiting.Greeted("n2", "i2", false, lie(greeting{Peers: []string{"n1", "n2"}, Addr: "later:1"}))
		if h, _ := waiting.lastGreeting("n2"); h.Addr != "later:1" {
			t.Error("it does not believe one that it has met before")
		}
	})
}
