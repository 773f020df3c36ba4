// Command embedded is a service with its own node, so there is nothing else to operate. It runs a job
// every two seconds. Start one copy:
//
//	go run ./examples/embedded
//
// Or start three, each in its own terminal. They share the jobs, and any one of them can be killed:
//
//	go run ./examples/embedded --id n1 --peers n1=127.0.0.1:7501,n2=127.0.0.1:7502,n3=127.0.0.1:7503 --data-dir /tmp/copies/n1
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	config := embedded.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))}
	flag.StringVar(&config.ID, "id", "n1", "the name of this copy")
	flag.StringVar(&config.DataDir, "data-dir", "data", "where this copy stores its jobs")
	flag.StringVar(&config.Peers, "peers", "", "all copies, as id=host:port,... (default only this one)")
	flag.StringVar(&config.HTTPAddr, "http-addr", "", "where to serve the console, such as 127.0.0.1:8400")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, config); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, config embedded.Config) error {
	n, err := embedded.Start(ctx, config)
	if err != nil {
		return err
	}
	if addr := n.Addr(); addr != "" {
		fmt.Println(config.ID, "listens on", addr)
	}

	// If the node fails, drain the worker and exit, so that a service manager restarts the program.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { <-n.Done(); cancel() }()

	w := work.NewWorker(n.Client())
	work.HandleWith(w, "report", func(_ context.Context, run *work.Run, _ any) (string, error) {
		fmt.Println(config.ID, "runs", run.ID())
		return "sent", nil
	}, work.Checkable())
	work.Schedule(w, "report", "@every 2s", "report", nil)
	// The worker stops first, because it needs the node to store its last results.
	return errors.Join(w.Run(ctx), n.Close())
}
