// Command agent is a research agent as a durable job. It plans, calls tools in parallel, streams its
// answer, and asks for approval before it publishes. The model and the tools are mocks.
//
// Start a cluster with `holdfast dev`, then run `go run ./examples/agent`. It plays one run in the
// terminal, and exits with 0 if the outcome is as expected. README.md shows how to use the web page.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/examples/agent/mockmodel"
)

var (
	addrs     = flag.String("addrs", "", "comma-separated node addresses (default $HOLDFAST_ADDRS, or those of holdfast dev)")
	serve     = flag.String("serve", "", "serve the web page at this `address`, such as localhost:3000, until interrupted")
	nodeURLs  = flag.String("node-urls", "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402", "comma-separated `URLs` at which the page reaches the nodes")
	tokenTTL  = flag.Duration("token-ttl", 5*time.Minute, "lifetime of the page's stream tokens")
	noWorker  = flag.Bool("no-worker", false, "with --serve, leave the jobs to workers started with --worker-for")
	workerFor = flag.String("worker-for", "", "run only a worker, which calls the mock model of the server at this `URL`")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	c, err := client.Dial(split(*addrs), client.WithEnvironment())
	if err != nil {
		return err
	}
	defer c.Close()
	if *workerFor != "" || checking {
		return runWorker(ctx, c, model{*workerFor})
	}

	// One HTTP server has the mock model and, with --serve, the page.
	mux, address := http.NewServeMux(), "127.0.0.1:0"
	mux.Handle("/v1/", mockmodel.New())
	if *serve != "" {
		mux.Handle("/", newSite(c, split(*nodeURLs), *tokenTTL))
		address = *serve
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer listener.Close()
	go http.Serve(listener, mux)
	m := model{"http://" + listener.Addr().String()}

	if *serve == "" {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		done := make(chan error, 1)
		go func() { done <- runWorker(ctx, c, m); cancel() }()
		err := runInTerminal(ctx, c, m)
		cancel()
		return errors.Join(err, <-done)
	}
	say("server", "open http://%s (the nodes need --stream-origins http://%[1]s)", *serve)
	if *noWorker {
		<-ctx.Done()
		return nil
	}
	return runWorker(ctx, c, m)
}

func split(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }

// say prints one line of output, prefixed with who it is from.
func say(who, format string, args ...any) {
	fmt.Printf("%s: %s\n", who, fmt.Sprintf(format, args...))
}
