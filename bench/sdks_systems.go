package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

type language string

const (
	inGo         language = "Go"
	inPython     language = "Python"
	inTypeScript language = "TypeScript"
)

// sdkSystem is an application under test, with its servers.
type sdkSystem struct {
	sdkProcess
	name     string
	language language
	// ours marks the systems that are compared with the others of their language.
	ours        bool
	backlogOnly bool

	serverSettings string
	serverPIDs     func() ([]int, error)
	// completed counts the jobs of the latest request that the server has stored as completed.
	completed func(context.Context, sdkRequest) (int, error)
}

func (s *sdkSystem) Label() string { return fmt.Sprintf("%s (%s)", s.name, s.language) }

func (s *sdkSystem) Settings() string { return s.settings + "; " + s.serverSettings }

// Close leaves the servers to the comparison's cleanups, because systems may share them.
func (s *sdkSystem) Close() error {
	s.kill()
	return nil
}

func (c *sdkComparison) starters() map[string]startFunc[*sdkSystem] {
	starters := make(map[string]startFunc[*sdkSystem])
	for _, l := range []language{inPython, inTypeScript} {
		for pattern, start := range map[string]sdkStarter{
			"%s-1":               c.holdfastOn(1),
			"%s-3":               c.holdfastOn(3),
			"%s-baseline":        c.startBaseline,
			"dbos-%s":            c.dbosOn(false),
			"dbos-%s-replicated": c.dbosOn(true),
			"bullmq-%s":          c.startBullMQ,
		} {
			name := fmt.Sprintf(pattern, strings.ToLower(string(l)))
			starters[name] = func(ctx context.Context, dir string, d disks) (*sdkSystem, error) {
				s := &sdkSystem{language: l}
				return s, start(ctx, s, dir, d)
			}
		}
	}
	return starters
}

// An sdkStarter fills in and starts a system that has only its language.
type sdkStarter func(ctx context.Context, s *sdkSystem, dir string, d disks) error

func (c *sdkComparison) holdfastOn(nodes int) sdkStarter {
	return func(ctx context.Context, s *sdkSystem, dir string, d disks) error {
		s.name, s.ours = fmt.Sprintf("%d-node Holdfast", nodes), true
		return c.startSDK(ctx, s, dir, d, &c.o.sdkPaths, nodes)
	}
}

// startBaseline starts another version of an SDK, which may lack the method that callers use.
func (c *sdkComparison) startBaseline(ctx context.Context, s *sdkSystem, dir string, d disks) error {
	if s.language == inPython && c.o.baseline.python == "" || s.language == inTypeScript && c.o.baseline.typescript == "" {
		return fmt.Errorf("pass --baseline-%s", strings.ToLower(string(s.language)))
	}
	s.name, s.backlogOnly = "Baseline", true
	return c.startSDK(ctx, s, dir, d, &c.o.baseline, 1)
}

func (c *sdkComparison) startSDK(ctx context.Context, s *sdkSystem, dir string, d disks, paths *sdkPaths, nodes int) error {
	interpreter, script, err := paths.holdfastApplication(ctx, dir, s.language, "with-holdfast")
	if err != nil {
		return err
	}
	h, err := c.clusterOf(ctx, dir, d, nodes)
	if err != nil {
		return err
	}
	s.serverPIDs = h.pids
	s.serverSettings = fmt.Sprintf("workflows: %t; prefetching of backlogs: %t; nodes with default options", !c.o.plain, c.o.prefetch)
	s.completed = func(ctx context.Context, request sdkRequest) (count int, err error) {
		for _, err := range work.List(ctx, h.Client, registry.ProcessListFilter{IDPrefix: request.Prefix, Status: registry.StatusCompleted}) {
			if err != nil {
				return 0, err
			}
			count++
		}
		return count, nil
	}
	// The leader comes first, or the election would decide whether requests are forwarded.
	leader, err := h.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	var urls []string
	for i := range nodes {
		urls = append(urls, "http://"+h.cluster.Node((leader+i)%nodes).HTTPAddr)
	}
	arguments := []string{script, strings.Join(urls, ",")}
	if s.language == inPython && paths == &c.o.baseline {
		arguments = slices.Insert(arguments, 0, "-E") // PYTHONPATH could replace the baseline's SDK
	}
	return s.start(ctx, interpreter, arguments...)
}

// clusterOf returns the cluster of a size. The SDKs share it, because idle nodes use CPU time too.
func (c *sdkComparison) clusterOf(ctx context.Context, dir string, d disks, nodes int) (h *holdfast, err error) {
	if h := c.clusters[nodes]; h != nil {
		return h, nil
	}
	var started system
	if c.o.binary == "" {
		started, err = startHoldfast(ctx, dir, d, nodes)
	} else {
		started, err = startHoldfastBinary(ctx, c.o.binary, dir, d, nodes)
	}
	if started != nil {
		c.cleanups = append(c.cleanups, started.Close)
		c.clusters[nodes] = started.(*holdfast)
	}
	return c.clusters[nodes], err
}

func (c *sdkComparison) dbosOn(replicated bool) sdkStarter {
	return func(ctx context.Context, s *sdkSystem, dir string, d disks) error {
		server, err := startPostgresFor(ctx, dir, d, replicated)
		if server != nil {
			c.cleanups = append(c.cleanups, server.Close)
		}
		if err != nil {
			return err
		}
		s.name, s.serverPIDs = server.labelOf("DBOS"), server.pids
		s.serverSettings = fmt.Sprintf("%s, `%s`", server.Label(), server.settings)
		total := 0
		s.completed = func(ctx context.Context, _ sdkRequest) (int, error) {
			before := total
			err := server.pool.QueryRow(ctx, "select count(*) from dbos.workflow_status where status = 'SUCCESS'").Scan(&total)
			return total - before, err
		}
		interpreter, script, err := c.o.peerApplication(ctx, dir, s.language, "dbos")
		if err != nil {
			return err
		}
		url := fmt.Sprintf("postgresql://bench@127.0.0.1:%d/postgres?sslmode=disable", server.port)
		return s.start(ctx, interpreter, script, url, fmt.Sprint(c.o.dbosPoolFor(s.language, replicated)), fmt.Sprint(c.o.dbosPolling.Seconds()))
	}
}

// dbosPoolFor returns the size of DBOS's pool. On two cores, a small pool takes less CPU time per
// job, but slow commits need more connections to overlap.
func (o *sdkOptions) dbosPoolFor(l language, replicated bool) int {
	switch {
	case o.dbosPool > 0:
		return o.dbosPool
	case replicated || o.syncDelay > 0:
		return 20
	case l == inPython:
		return 4
	default:
		return 10
	}
}

func (c *sdkComparison) startBullMQ(ctx context.Context, s *sdkSystem, dir string, d disks) error {
	// A rewrite of the log would charge one measurement for the jobs of all earlier ones.
	server, err := startRedis(ctx, d, "--auto-aof-rewrite-percentage", "0")
	if err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, server.Close)
	s.name, s.backlogOnly = "BullMQ", true // BullMQ has no steps
	s.serverSettings, s.serverPIDs = server.settings+", no rewrites of the log", server.pids
	s.completed = func(ctx context.Context, request sdkRequest) (int, error) {
		count, err := server.client.ZCard(ctx, "bull:"+request.Prefix+":completed").Result()
		return int(count), err
	}
	interpreter, script, err := c.o.peerApplication(ctx, dir, s.language, "bullmq")
	if err != nil {
		return err
	}
	return s.start(ctx, interpreter, script, "redis://"+server.addr)
}
