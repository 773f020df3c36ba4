package run

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// dialWatchers makes the watchers that the workload asks for. Some use one node, so that a
// wrong stream names its node. The others know all nodes, so that their streams go on at
// another one by themselves.
func (r *run) dialWatchers() error {
	r.watchers = workload.NewWatchers(r.recorder, r.Seed)
	nodes := make(map[string]string)
	for _, n := range r.cluster.Nodes() {
		nodes[n.Addr] = n.ID
	}
	dial := func(name string, addrs []string) error {
		w, err := workload.DialWatcher(name, addrs, nodes, r.recorder, r.cluster.Credentials())
		if err == nil {
			r.watchers.Add(w)
		}
		return err
	}
	addrs := r.cluster.Addrs()
	for i := range r.workload.Watchers {
		for _, n := range r.cluster.Nodes() {
			if err := dial(fmt.Sprintf("w%d-%s", i+1, n.ID), []string{n.Addr}); err != nil {
				return err
			}
		}
		// Each begins at another node.
		at := i % len(addrs)
		if err := dial(fmt.Sprintf("w%d", i+1), append(addrs[at:len(addrs):len(addrs)], addrs[:at]...)); err != nil {
			return err
		}
	}
	return nil
}
