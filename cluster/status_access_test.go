package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestClusterStatus_HidesStoreErrorsFromTeams(t *testing.T) {
	simulate(t, func(t *testing.T) {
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
	})
}

func TestListWorkers_SaysWhetherTheKindIsAllowed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := newTestCluster(t, 1, nil).leader()
		caller := &registry.Caller{Role: registry.RoleApp, Kinds: []string{"email"}, KindPrefixes: []string{"shop."}}
		ctx := registry.WithOptions(t.Context(), registry.CallOptions{Caller: caller})
		for kind, want := range map[string]bool{"email": true, "shop.order": true, "order": false} {
			list, err := n.ListWorkers(ctx, registry.WorkerQuery{Kind: kind})
			if err != nil || list.KindAllowed == nil || *list.KindAllowed != want {
				t.Errorf("%s: got %+v and %v, want %t", kind, list, err, want)
			}
		}
	})
}
