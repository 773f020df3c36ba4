//go:build slow

package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
)

// probedNode reports its cluster's ID after a delay.
type probedNode struct {
	remote.Server
	clusterID string
	delay     time.Duration
}

func (n probedNode) ClusterStatus(ctx context.Context) (registry.ClusterStatus, error) {
	if !retry.Sleep(ctx, n.delay) {
		return registry.ClusterStatus{}, ctx.Err()
	}
	return registry.ClusterStatus{ClusterID: n.clusterID}, nil
}

func (probedNode) Close() error { return nil }

func TestCheckOthersGone_FindsEveryRunningMember(t *testing.T) {
	silent := probedNode{clusterID: "old", delay: time.Hour}
	running := probedNode{clusterID: "old"}
	// A node waits two seconds for the status of a silent member.
	waiting := probedNode{clusterID: "old", delay: 2500 * time.Millisecond}
	for _, test := range []struct {
		name   string
		others []probedNode
		want   string
	}{
		{"it waits for a silent member", []probedNode{silent, waiting, silent}, "node n2 "},
		{"it follows many silent members", []probedNode{silent, silent, silent, silent, silent, silent, running}, "node n7 "},
		{"the others are silent or in another cluster", []probedNode{silent, {clusterID: "new"}}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) {
				folder := &cluster.Folder{NodeID: "s1", ClusterID: "old", Members: []cluster.FolderMember{{ID: "s1", Addr: "s1"}}}
				nodes := map[string]probedNode{"s1": running}
				for i, other := range test.others {
					id := fmt.Sprint("n", i+1)
					nodes[id] = other
					folder.Members = append(folder.Members, cluster.FolderMember{ID: id, Addr: id, Voter: true})
				}
				dial := func(addrs []string, _ time.Duration, _ ...client.Option) (remote.Server, error) {
					return nodes[addrs[0]], nil
				}
				env := &cmdline.Environment{Lookup: func(string) (string, bool) { return "", false }}
				g := &group{conn: remote.NewConnector(nil, env, dial)}
				_, err := g.checkOthersGone(t.Context(), "old", g.suspects(folder), false)
				if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
					t.Errorf("got %v, want %q", err, test.want)
				}
			})
		})
	}
}

func TestCheckOthersGone_AMemberThatGivesNoStatusNeedsForce(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	folder := &cluster.Folder{NodeID: "s1", ClusterID: "old", Members: []cluster.FolderMember{
		{ID: "n1", Addr: listener.Addr().String()},
		{ID: "n2", Addr: nodetest.FreeAddrs(t, 1)[0]},
	}}
	dial := func([]string, time.Duration, ...client.Option) (remote.Server, error) {
		return nil, errors.New("wrong credentials")
	}
	var stderr strings.Builder
	term := &ui.Terminal{Stderr: &stderr, Format: ui.FormatText}
	env := &cmdline.Environment{Lookup: func(string) (string, bool) { return "", false }}
	g := &group{term: term, conn: remote.NewConnector(term, env, dial)}
	_, err = g.checkOthersGone(t.Context(), "old", g.suspects(folder), false)
	if err == nil || !strings.Contains(err.Error(), "node n1 of this cluster may still be running") || !strings.Contains(err.Error(), "wrong credentials") {
		t.Fatalf("without --force: %v", err)
	}
	mayBeRunning, err := g.checkOthersGone(t.Context(), "old", g.suspects(folder), true)
	if err != nil || !slices.Equal(mayBeRunning, []string{"n1"}) {
		t.Fatalf("got %q and %v, want only n1", mayBeRunning, err)
	}
	got := stderr.String()
	if !strings.Contains(got, "node n1 may still be running") || strings.Contains(got, "node n2") {
		t.Errorf("the warnings are %q", got)
	}
}

func TestCheckOthersGone_WarnsOfARunningMemberDespiteForce(t *testing.T) {
	folder := &cluster.Folder{NodeID: "s1", ClusterID: "old", Members: []cluster.FolderMember{{ID: "n1", Addr: "n1"}}}
	dial := func([]string, time.Duration, ...client.Option) (remote.Server, error) {
		return probedNode{clusterID: "old"}, nil
	}
	var stderr strings.Builder
	term := &ui.Terminal{Stderr: &stderr, Format: ui.FormatText}
	env := &cmdline.Environment{Lookup: func(string) (string, bool) { return "", false }}
	g := &group{term: term, conn: remote.NewConnector(term, env, dial)}
	mayBeRunning, err := g.checkOthersGone(t.Context(), "old", g.suspects(folder), true)
	if err != nil || !slices.Equal(mayBeRunning, []string{"n1"}) {
		t.Fatalf("got %q and %v, want only n1", mayBeRunning, err)
	}
	if got := stderr.String(); !strings.Contains(got, "node n1 is still running") {
		t.Errorf("the warnings are %q", got)
	}
}

func TestSuspects_OnlyGivenAddressesAreAdded(t *testing.T) {
	folder := &cluster.Folder{NodeID: "n1", Members: []cluster.FolderMember{{ID: "n1", Addr: "a"}, {ID: "n2", Addr: "b"}}}
	g := &group{conn: &remote.Connector{Addrs: []string{"b", "c"}}}
	if got := g.suspects(folder); !slices.Equal(got, []cluster.FolderMember{{ID: "n2", Addr: "b"}, {Addr: "c"}}) {
		t.Errorf("with given addresses: %+v", got)
	}
	g.conn.FallsBack = true
	if got := g.suspects(nil); len(got) > 0 {
		t.Errorf("with a backup and the default addresses: %+v", got)
	}
}

func TestRecover_BesideALiveClusterNeedsForce(t *testing.T) {
	c := nodetest.Start(t, 3, nil)
	c.Stop(0)
	run := func(flags ...string) (string, error) {
		var stdout strings.Builder
		term := &ui.Terminal{Stdout: &stdout, Stderr: io.Discard, Format: ui.FormatJSON}
		env := &cmdline.Environment{Lookup: func(string) (string, bool) { return "", false }}
		cmd := Recover(term, remote.NewConnector(term, env, remote.Dial), env, "test")
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(append(flags, "--data-dir", c.Dir(0), "--peers", "n1="+c.Peers[0].Addr, "--yes"))
		err := cmd.ExecuteContext(t.Context())
		return stdout.String(), err
	}
	if _, err := run(); err == nil || !strings.Contains(err.Error(), "of this cluster is still running") {
		t.Fatalf("without --force: %v", err)
	}
	if got, err := run("--force"); err != nil || !strings.Contains(got, `"may_be_running":["n2","n3"]`) {
		t.Errorf("with --force: %s, %v", got, err)
	}
}
