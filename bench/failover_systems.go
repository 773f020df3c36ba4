package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

func (o *failoverOptions) starters() map[string]startFunc[failoverSystem] {
	return map[string]startFunc[failoverSystem]{
		"holdfast":   o.holdfastWith(holdfastLabel, inGo),
		"timeouts":   o.holdfastWith("Holdfast without fast elections", inGo, "--fast-elections=false"),
		"python":     o.holdfastWith("Python", inPython),
		"typescript": o.holdfastWith("TypeScript", inTypeScript),
		"etcd":       o.startEtcd,
	}
}

// writeTimeout is short, because etcd drops a write that it has forwarded to a failed leader without a response.
func (o *failoverOptions) writeTimeout() time.Duration { return 250*time.Millisecond + 4*o.roundTrip }

// delay adds the round trip between two endpoints of a proxy.
func (o *failoverOptions) delay(proxy *faultnet.Proxy, a, b string) error {
	rule := faultnet.Rule{Delay: o.roundTrip / 2, Connect: o.roundTrip}
	return errors.Join(proxy.Set(faultnet.Link{From: a, To: b}, rule), proxy.Set(faultnet.Link{From: b, To: a}, rule))
}

type holdfastFailover struct {
	*failoverOptions
	nodes *holdfast
	proxy *faultnet.Proxy
	label string
	// application is not started if the client is the Go client.
	application sdkProcess
	failed      *localcluster.Node
}

func (o *failoverOptions) holdfastWith(label string, l language, flags ...string) startFunc[failoverSystem] {
	return func(ctx context.Context, work string, d disks) (failoverSystem, error) {
		h := &holdfastFailover{failoverOptions: o, proxy: faultnet.NewProxy(), label: label}
		if err := h.startNodes(ctx, work, d, flags); err != nil || l == inGo {
			return h, err
		}
		interpreter, script, err := o.holdfastApplication(ctx, work, l, "failover")
		if err != nil {
			return h, err
		}
		var urls []string
		for _, node := range h.nodes.cluster.Nodes() {
			urls = append(urls, "http://"+node.HTTPAddr)
		}
		return h, h.application.start(ctx, interpreter, script, strings.Join(urls, ","))
	}
}

func (h *holdfastFailover) startNodes(ctx context.Context, work string, d disks, flags []string) (err error) {
	if h.holdfast == "" {
		if h.holdfast, err = buildHoldfast(ctx, work); err != nil {
			return err
		}
	}
	options := localcluster.Options{Binary: h.holdfast, Dir: work, Nodes: 3, Args: flags, TLS: h.tls}
	if h.roundTrip > 0 {
		options.Front = h.proxy.Front
		if err := errors.Join(h.delay(h.proxy, "n1", "n2"), h.delay(h.proxy, "n1", "n3"), h.delay(h.proxy, "n2", "n3")); err != nil {
			return err
		}
	}
	if h.nodes, err = startHoldfastCluster(ctx, options, d); err != nil {
		return err
	}
	return h.fill(ctx)
}

// fill registers processes until the state has the size that the options ask for.
func (h *holdfastFailover) fill(ctx context.Context) error {
	const step = 20_000
	for first := 0; h.stateMiB > 0; first += step {
		size, err := gauge(ctx, "http://"+h.nodes.cluster.Node(0).HTTPAddr+"/metrics", "holdfast_state_bytes")
		if err != nil || int(size)>>20 >= h.stateMiB {
			return err
		}
		progress("the state has %d of %d MiB", int(size)>>20, h.stateMiB)
		register := func(n int) registry.Operation {
			return operation.RegisterProcess{Registration: registration(rowID(first + n))}
		}
		if err := h.nodes.each(ctx, step, register, func(int, registry.OperationAnswer) {}); err != nil {
			return err
		}
	}
	return nil
}

func (h *holdfastFailover) Label() string { return h.label }

func (h *holdfastFailover) Settings() string {
	if h.application.command != nil {
		return "3 nodes; " + h.application.settings
	}
	return fmt.Sprintf("3 nodes, TLS for clients: %t; the Go client with a deadline of %v for each write", h.tls, h.writeTimeout())
}

func (h *holdfastFailover) Write(ctx context.Context, id string) error {
	if h.application.command != nil {
		if _, err := fmt.Fprintln(h.application.requests, id); err != nil {
			return err
		}
		return h.application.read(ctx, &id)
	}
	ctx, cancel := context.WithTimeout(ctx, h.writeTimeout())
	defer cancel()
	_, err := h.nodes.RegisterProcess(ctx, registration(id))
	return err
}

func (h *holdfastFailover) FailLeader(ctx context.Context) error {
	leader, err := h.nodes.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	h.failed = h.nodes.cluster.Node(leader)
	if h.freeze {
		return h.failed.Pause()
	}
	return h.failed.Kill()
}

func (h *holdfastFailover) Recover(ctx context.Context) error {
	if h.freeze {
		return errors.Join(h.failed.Resume(), h.failed.AwaitReady(ctx))
	}
	return startNode(ctx, h.failed)
}

// FastElections reads the logs, because a restart resets a node's metrics.
func (h *holdfastFailover) FastElections() (sum int, err error) {
	for _, node := range h.nodes.cluster.Nodes() {
		log, err := os.ReadFile(node.LogPath())
		if err != nil {
			return 0, err
		}
		sum += bytes.Count(log, []byte("closed_connections"))
	}
	return sum, nil
}

func (h *holdfastFailover) Close() (err error) {
	h.application.kill()
	if h.nodes != nil {
		err = h.nodes.Close()
	}
	return errors.Join(err, h.proxy.Close())
}

type etcdFailover struct {
	*failoverOptions
	nodes  *etcd
	proxy  *faultnet.Proxy
	killed *member
}

func (o *failoverOptions) startEtcd(ctx context.Context, work string, d disks) (_ failoverSystem, err error) {
	e := &etcdFailover{failoverOptions: o, proxy: faultnet.NewProxy()}
	binary := o.etcd
	if binary == "" {
		if binary, err = buildEtcd(ctx, work); err != nil {
			return e, err
		}
	}
	e.nodes, err = startEtcdCluster(ctx, binary, work, d, 3, e.front)
	return e, err
}

// front returns the address at which a member's peers reach it.
func (e *etcdFailover) front(name, bind string) (string, error) {
	if e.roundTrip == 0 {
		return bind, nil
	}
	if err := e.delay(e.proxy, "peers", name); err != nil {
		return "", err
	}
	return e.proxy.FrontFor("peers", name, bind)
}

func (e *etcdFailover) Label() string { return "etcd" }

func (e *etcdFailover) Settings() string {
	return fmt.Sprintf("%s; the Go client with a deadline of %v for each write", e.nodes.Label(), e.writeTimeout())
}

func (e *etcdFailover) Write(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, e.writeTimeout())
	defer cancel()
	_, err := e.nodes.RegisterProcess(ctx, registration(id))
	return err
}

func (e *etcdFailover) FailLeader(ctx context.Context) (err error) {
	if e.killed, err = e.nodes.leader(ctx); err == nil {
		e.killed.kill()
	}
	return err
}

func (e *etcdFailover) Recover(ctx context.Context) error {
	if err := e.killed.start(); err != nil {
		return err
	}
	return poll(ctx, func() (bool, error) {
		try, end := context.WithTimeout(ctx, time.Second)
		defer end()
		_, err := e.nodes.client.Status(try, e.killed.client)
		return err == nil, nil
	})
}

func (e *etcdFailover) FastElections() (int, error) { return 0, nil }

func (e *etcdFailover) Close() (err error) {
	if e.nodes != nil {
		err = e.nodes.Close()
	}
	return errors.Join(err, e.proxy.Close())
}
