//go:build slow

package run

import (
	"bytes"
	"os"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// The kernel refuses a dial to a killed process, whereas a proxy accepts the connection and closes it.
func TestKilledLeader_CausesAFastElection(t *testing.T) {
	paralleltest.Await(t)
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	proxy := faultnet.NewProxy()
	defer proxy.Close()
	for name, options := range map[string]localcluster.Options{"with TLS": {TLS: true}, "behind a proxy": {Front: proxy.Front}} {
		t.Run(name, func(t *testing.T) {
			s := &scene{t: t}
			// The followers of a busy machine have this long to agree.
			options.Args = []string{"--heartbeat-timeout=4s", "--election-timeout=4s", "--leader-lease-timeout=4s", "--fast-elections"}
			options.Binary, options.Dir = binary, t.TempDir()
			cluster, err := localcluster.NewCluster(options)
			s.check(err)
			defer cluster.Close()
			s.check(cluster.Start())
			s.check(cluster.AwaitReady(t.Context()))
			c, err := client.Dial(cluster.Addrs(), cluster.Credentials())
			s.check(err)
			defer c.Close()

			old, err := cluster.Leader(t.Context())
			s.check(err)
			s.check(cluster.Node(old).Kill())
			s.check(write(t.Context(), c))
			next, err := cluster.Leader(t.Context())
			s.check(err)
			log, err := os.ReadFile(cluster.Node(next).LogPath())
			s.check(err)
			if !bytes.Contains(log, []byte("closed_connections")) {
				t.Errorf("the new leader's log names another cause:\n%s", log)
			}
		})
	}
}
