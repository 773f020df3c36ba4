package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/ingress"
	"github.com/restatedev/sdk-go/server"
)

// restateRuns serves the function to a Restate cluster, and calls it through the nodes' ingresses.
type restateRuns struct {
	*restateCluster
	function
	service   *http.Server
	ingresses []*ingress.Client
}

const restateService = "Bench"

func (o *runOptions) startRestate(ctx context.Context, work string, d disks) (runSystem, error) {
	binary, err := restateBinary()
	if err != nil {
		return nil, err
	}
	if !o.allowUpdateCheck && !loopbackOnly() {
		return nil, fmt.Errorf("%w: it would contact GitHub outside a network namespace", errAbsent)
	}
	// One protocol for both directions: Restate streams a run's steps over HTTP/2, and the callers
	// share connections as they do in Holdfast's client.
	var h2c http.Protocols
	h2c.SetUnencryptedHTTP2(true)
	r := &restateRuns{restateCluster: &restateCluster{partitions: o.restatePartitions}, service: &http.Server{Protocols: &h2c}}
	if err := r.start(ctx, binary, work, d); err != nil {
		return r, err
	}
	client := &http.Client{Transport: &http.Transport{Protocols: &h2c}}
	for _, node := range r.nodes {
		r.ingresses = append(r.ingresses, ingress.NewClient(node.url(ingressPort), ingress.WithHttpClient(client)))
	}
	return r, r.deploy(ctx)
}

// deploy serves the function, registers it, and waits until the cluster runs invocations.
func (r *restateRuns) deploy(ctx context.Context) (err error) {
	// The SDK warns about unsigned requests and logs every invocation.
	logs := slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})
	r.service.Handler, err = server.NewRestate().WithLogger(logs, true).Bind(restate.NewService(restateService).
		Handler("run", restate.NewServiceHandler(r.handle)).
		Handler("ping", restate.NewServiceHandler(r.handle))).Handler()
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go r.service.Serve(listener) // it returns when the server is closed
	err = r.await(ctx, func(ctx context.Context) error {
		return r.admin(ctx, "/deployments", map[string]string{"uri": "http://" + listener.Addr().String()}, new(any))
	})
	// Random keys reach every partition through every node, with high probability.
	for i := 0; i < 20*r.partitions && err == nil; i++ {
		err = r.await(ctx, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			_, err := r.call(ctx, "ping", runInput{Number: i})
			return err
		})
	}
	return err
}

func (r *restateRuns) Label() string { return "Restate" }

func (r *restateRuns) Settings() string {
	return fmt.Sprintf("Go SDK %s, a service handler called with an idempotency key, over HTTP/2 through all nodes; %s",
		moduleVersion("github.com/restatedev/sdk-go"), r.restateCluster.Settings())
}

func (r *restateRuns) handle(ctx restate.Context, in runInput) (int, error) {
	return r.run(in, func(name string, step func() int) (int, error) {
		return restate.Run(ctx, func(restate.RunContext) (int, error) { return step(), nil }, restate.WithName(name))
	})
}

func (r *restateRuns) Serve(context.Context, int) func() error { return func() error { return nil } }

func (r *restateRuns) Run(ctx context.Context, in runInput) (int, error) {
	return r.call(ctx, "run", in)
}

// call sets an idempotency key, which gives a run what the other systems' IDs give it: a caller that
// lost the response can fetch the result.
func (r *restateRuns) call(ctx context.Context, handler string, in runInput) (int, error) {
	node := r.ingresses[in.Number%len(r.ingresses)]
	return ingress.Service[runInput, int](node, restateService, handler).Request(ctx, in, restate.WithIdempotencyKey(rand.Text()))
}

func (r *restateRuns) Completed(ctx context.Context) (int, error) {
	const query = "select count(*) as runs from sys_invocation_status where target_handler_name = 'run' and completion_result = 'success'"
	var response struct{ Rows [1]struct{ Runs int } }
	if err := r.admin(ctx, "/query", map[string]string{"query": query}, &response); err != nil {
		return 0, err
	}
	return response.Rows[0].Runs, r.checkLog(ctx)
}

func (r *restateRuns) Close() error { return errors.Join(r.restateCluster.Close(), r.service.Close()) }
