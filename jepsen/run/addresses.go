package run

import (
	"path/filepath"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/hosts"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
)

func (s *setup) movesNodes() bool {
	return slices.ContainsFunc(s.nemeses, func(n nemesis.Nemesis) bool { return n.MovesNodes })
}

func (s *setup) replacesNodes() bool { return hasReplacement(s.nemeses) }

func hasReplacement(nemeses []nemesis.Nemesis) bool {
	return slices.ContainsFunc(nemeses, func(n nemesis.Nemesis) bool { return n.ReplacesNodes })
}

// hostsDir returns the directory of the nodes' names, or "" if the nodes have none.
func (s *setup) hostsDir() string {
	if !s.movesNodes() {
		return ""
	}
	return filepath.Join(s.Dir, "hosts")
}

// nameNodes makes each node advertise a name, which leads to its front in the proxy. The resolver is
// global, so a process can make only one such run at a time.
func (r *run) nameNodes(options *localcluster.Options) error {
	dir, err := filepath.Abs(r.hostsDir())
	if err != nil {
		return err
	}
	if r.world.Hosts, err = hosts.NewTable(dir); err != nil {
		return err
	}
	hosts.UseResolver(dir)
	env, front := options.Env, options.Front
	options.Env = func(id string) []string { return append(env(id), hosts.DirVariable+"="+dir) }
	options.Front = func(id, bind string) (string, error) {
		addr, err := front(id, bind)
		if err != nil {
			return "", err
		}
		return r.world.Hosts.Add(id, addr)
	}
	return nil
}

// currentAddrs returns the source of addresses for workers that start during the run, or nil if the
// initial addresses will do. A client that starts needs one current address.
func (r *run) currentAddrs() func() []string {
	if !r.replacesNodes() {
		return nil
	}
	return r.cluster.Addrs
}
