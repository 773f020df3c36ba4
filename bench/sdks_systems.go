package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	pythonLabel     = "Holdfast Python"
	typeScriptLabel = "Holdfast TypeScript"
	dbosPythonLabel = "DBOS Python"
)

// sdkSystem is an SDK under test, with its server.
type sdkSystem interface {
	contender
	measure(ctx context.Context, request sdkRequest) (sdkReport, error)
	// completed counts the jobs of the latest request that the server has stored as completed.
	completed(ctx context.Context, request sdkRequest) (int, error)
}

// holdfastSDK is one of the SDKs. They share a cluster, which the first one starts and closes.
type holdfastSDK struct {
	sdkProcess
	label       string
	cluster     *holdfastJobs
	ownsCluster bool
	prefetch    bool
}

func (c *sdkComparison) startPython(ctx context.Context, work string, d disks) (sdkSystem, error) {
	python, err := c.o.pythonWith(ctx, work, "holdfast_sdk", "../sdk/python")
	if err != nil {
		return nil, err
	}
	return c.startHoldfastSDK(ctx, work, d, pythonLabel, python, "sdks/with_holdfast.py")
}

func (c *sdkComparison) startTypeScript(ctx context.Context, work string, d disks) (sdkSystem, error) {
	script, err := c.o.bundleTypeScript(ctx, work)
	if err != nil {
		return nil, err
	}
	return c.startHoldfastSDK(ctx, work, d, typeScriptLabel, "node", script)
}

func (c *sdkComparison) startHoldfastSDK(ctx context.Context, work string, d disks, label, interpreter, script string) (sdkSystem, error) {
	h := &holdfastSDK{label: label, cluster: c.cluster, prefetch: c.o.prefetch}
	if c.cluster == nil {
		s, err := startHoldfastNodes(ctx, work, d, c.o.nodes)
		if s == nil {
			return nil, err
		}
		c.cluster = s.(*holdfastJobs)
		h.cluster, h.ownsCluster = c.cluster, true
		if err != nil {
			return h, err
		}
	}
	var urls []string
	for _, node := range h.cluster.nodes.cluster.Nodes() {
		urls = append(urls, "http://"+node.HTTPAddr)
	}
	return h, h.start(ctx, interpreter, script, strings.Join(urls, ","))
}

func (h *holdfastSDK) Label() string { return h.label }

func (h *holdfastSDK) Settings() string {
	return fmt.Sprintf("%s; one process with the callers and a worker, which has a handler for each caller and at least %d; prefetch: %t; Holdfast %s",
		h.settings, work.DefaultConcurrency, h.prefetch, h.cluster.Settings())
}

func (h *holdfastSDK) completed(ctx context.Context, request sdkRequest) (count int, err error) {
	for _, err := range work.List(ctx, h.cluster.client, registry.ProcessListFilter{IDPrefix: request.Prefix, Status: registry.StatusCompleted}) {
		if err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

func (h *holdfastSDK) Close() error {
	h.kill()
	if h.ownsCluster {
		return h.cluster.Close()
	}
	return nil
}

type dbosPython struct {
	sdkProcess
	server *postgres
	// counted is the number of workflows of all earlier requests.
	counted int
}

func (c *sdkComparison) startDBOS(replicated bool) startFunc[sdkSystem] {
	return func(ctx context.Context, work string, d disks) (sdkSystem, error) {
		server, err := startPostgresFor(ctx, work, d, replicated)
		if server == nil {
			return nil, err
		}
		p := &dbosPython{server: server}
		if err != nil {
			return p, err
		}
		python, err := c.o.pythonWith(ctx, work, "dbos", "-r", "sdks/requirements.txt")
		if err != nil {
			return p, err
		}
		url := fmt.Sprintf("postgresql://bench@127.0.0.1:%d/postgres?sslmode=disable", p.server.port)
		return p, p.start(ctx, python, "sdks/with_dbos.py", url, fmt.Sprint(c.o.dbosPool), fmt.Sprint(c.o.dbosPolling.Seconds()))
	}
}

func (p *dbosPython) Label() string { return p.server.labelOf(dbosPythonLabel) }

func (p *dbosPython) Settings() string {
	return fmt.Sprintf("%s; %s, `%s`", p.settings, p.server.Label(), p.server.settings)
}

func (p *dbosPython) completed(ctx context.Context, _ sdkRequest) (int, error) {
	before := p.counted
	err := p.server.pool.QueryRow(ctx, "select count(*) from dbos.workflow_status where status = 'SUCCESS'").Scan(&p.counted)
	return p.counted - before, err
}

func (p *dbosPython) Close() error {
	p.kill()
	return p.server.Close()
}
