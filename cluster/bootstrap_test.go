package cluster

import (
	"strings"
	"testing"
)

// TestBootstrap_NextStep checks the bootstrap step that a node chooses for each set of greetings.
func TestBootstrap_NextStep(t *testing.T) {
	peers := []string{"n1", "n2", "n3"}
	waits := heard{greeting: greeting{Peers: peers}}
	member := func(s standing, leader string) heard {
		return heard{greeting: greeting{ClusterID: "c", Standing: s, Leader: leader}}
	}
	leavesOut := func(ids ...string) heard { return heard{greeting: greeting{Peers: peers, LeavesOut: ids}} }
	for _, test := range []struct {
		name      string
		id        string
		peers     []string
		leavesOut []string
		heard     map[string]heard
		belongTo  string
		form      bool
		says      string
	}{
		{name: "the lowest id forms the cluster once all have met", id: "n1", peers: peers, heard: map[string]heard{"n2": waits, "n3": waits}, form: true},
		{name: "the others wait for it", id: "n2", peers: peers, heard: map[string]heard{"n1": waits, "n3": waits}, says: "waiting for n1 to bootstrap"},
		{name: "one that was not heard is waited for", id: "n1", peers: peers, heard: map[string]heard{"n2": waits}, says: "n3, which is unreachable"},
		{name: "a single node forms its cluster alone", id: "n1", peers: peers[:1], form: true},
		{name: "other peers are reported", id: "n1", peers: peers, heard: map[string]heard{"n2": {greeting: greeting{Peers: peers[:2]}}, "n3": waits}, says: "n2 was started with different --peers (n1, n2)"},
		{name: "peers in another order are the same", id: "n1", peers: peers, heard: map[string]heard{"n2": {greeting: greeting{Peers: []string{"n3", "n2", "n1"}}}, "n3": waits}, form: true},
		{name: "a peer that was started to join forms nothing", id: "n1", peers: peers, heard: map[string]heard{"n2": {}, "n3": waits}, says: "n2 was started with different --peers (none)"},
		{name: "who belongs takes its place", id: "n1", peers: peers, heard: map[string]heard{"n2": member(standingUnknown, "n2"), "n3": member(standingBelongs, "")}, belongTo: "n3"},
		{name: "a member that does not know this node keeps it from forming", id: "n1", peers: peers, heard: map[string]heard{"n2": waits, "n3": member(standingUnknown, "n3")}, says: "cluster add --id n1"},
		{name: "so does one that knows another folder", id: "n1", peers: peers, heard: map[string]heard{"n2": waits, "n3": member(standingOtherInstance, "n3")}, says: "this node lost its data; start it with a new ID"},
		{name: "without a leader there the advice is another", id: "n1", peers: peers, heard: map[string]heard{"n2": waits, "n3": member(standingOtherInstance, "")}, says: "has no quorum"},
		{name: "a removed node is told so", id: "n1", peers: peers, heard: map[string]heard{"n3": member(standingRemoved, "n3")}, says: "n1 was removed from cluster c"},
		{name: "init leaves out one that does not answer", id: "n1", peers: peers, leavesOut: []string{"n3"}, heard: map[string]heard{"n2": waits}, form: true},
		{name: "init at another node counts too", id: "n1", peers: peers, heard: map[string]heard{"n2": leavesOut("n3")}, form: true},
		{name: "init does not pass over a member", id: "n1", peers: peers, leavesOut: []string{"n3"}, heard: map[string]heard{"n2": waits, "n3": member(standingUnknown, "")}, says: "cluster add"},
		{name: "a minority forms nothing", id: "n1", peers: peers, leavesOut: []string{"n2", "n3"}, says: "only 1 of 3"},
		{name: "half is no majority", id: "n1", peers: append(peers, "n4"), leavesOut: []string{"n3", "n4"}, heard: map[string]heard{"n2": {greeting: greeting{Peers: append(peers, "n4")}}}, says: "only 2 of 4"},
		{name: "a node that joins never forms", id: "n4", says: "is waiting to be added to a cluster"},
		{name: "a node that joins takes its place", id: "n4", heard: map[string]heard{"n2": member(standingBelongs, "n2")}, belongTo: "n2"},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := bootstrapState{id: test.id, peers: test.peers, leavesOut: test.leavesOut, heard: test.heard}
			got := w.next()
			if got.belongTo != test.belongTo || got.form != test.form || !strings.Contains(got.reason, test.says) || (got.reason == "") != (test.says == "") {
				t.Errorf("%+v", got)
			}
		})
	}
}
