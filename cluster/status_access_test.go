package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestClusterStatus_HidesStoreErrorsFromTeams(t *testing.T) {
	t.Parallel()
	n := newTestCluster(t, 1, nil).leader()
	const text = "no access to private-bucket"
	n.valueStore.own.Store(&registry.ValueStoreStatus{ReadError: text, WriteError: text, DeleteError: text})
	for _, caller := range []*registry.Caller{
		{Role: registry.RoleSubmitter}, {Role: registry.RoleApp, KindPrefixes: []string{"shop."}}, {Role: registry.RoleMonitor},
	} {
		status, err := n.ClusterStatus(registry.WithOptions(t.Context(), registry.CallOptions{Caller: caller}))
		if err != nil {
			t.Fatal(err)
		}
		store := status.Members[0].ValueStore
		shown := strings.Contains(fmt.Sprint(store, status.Findings), text)
		if store.ReadError == "" || shown != (caller.Role == registry.RoleMonitor) {
			t.Errorf("the role %s sees %+v and %+v", caller.Role, store, status.Findings)
		}
	}
}
