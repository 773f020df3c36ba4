//go:build unix

// Command fenced-resource shows how an external store uses fencing tokens to reject writes from a
// stale lease owner. Worker a, a subprocess, is paused just before a write to the store. Worker b
// takes over the lease, worker a resumes, and the store rejects its write.
//
// Start a cluster with `holdfast dev`, then run `go run ./examples/fenced-resource`. It exits with
// 0 if the outcome is as expected. It needs Unix, because it sends SIGSTOP.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

func main() {
	addrs := flag.String("addrs", "", "comma-separated node addresses (default $HOLDFAST_ADDRS, or those of holdfast dev)")
	storeURL := flag.String("store", "", "internal: run as worker a and write to the store at this URL")
	process := flag.String("process", "", "internal: the process ID that worker a claims")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, *addrs, *storeURL, *process); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, addrs, storeURL, process string) error {
	c, err := client.Dial(strings.Fields(strings.ReplaceAll(addrs, ",", " ")), client.WithEnvironment())
	if err != nil {
		return err
	}
	defer c.Close()
	if storeURL != "" {
		return staleWorker(ctx, c, storeURL, process)
	}
	return scenario(ctx, c, addrs)
}

// say prints one line of output, prefixed with who it is from.
func say(who, format string, args ...any) {
	fmt.Printf("%s: %s\n", who, fmt.Sprintf(format, args...))
}

// scenario registers a process, has worker b take it over from worker a, and checks what the store
// holds afterwards.
func scenario(ctx context.Context, c *client.Client, addrs string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()
	s := newStore(c)
	go http.Serve(listener, s)
	storeURL := "http://" + listener.Addr().String()

	process := "report-" + rand.Text()
	input := registry.ProcessInput{Kind: registry.InputExternal}
	if _, err := c.RegisterProcess(ctx, registry.ProcessRegistration{ID: process, Input: input,
		Identity: registry.DeriveIdentity(input), Disposition: registry.Rerunnable, Fencing: registry.FencingRequired}); err != nil {
		return err
	}
	a, err := startStaleWorker(ctx, "--addrs", addrs, "--store", storeURL, "--process", process)
	if err != nil {
		return err
	}
	defer a.kill()
	if err := a.suspend(); err != nil {
		return err
	}
	b, err := takeOver(ctx, c, process)
	if err != nil {
		return err
	}
	defer b.Release(ctx)
	if err := a.resume(); err != nil {
		return err
	}
	if err := compete(ctx, a, b, storeURL); err != nil {
		return err
	}
	if got := s.read(process); got != (text{"report of b", b.Fence().FencingToken}) {
		return fmt.Errorf("the store holds %q under fencing token %d", got.content, got.token)
	}
	say("main", "the store holds \"report of b\": the stale writes changed nothing")
	return a.stop()
}

// compete has worker a write twice: before b's write, when only the cluster knows that a is stale,
// and after it.
func compete(ctx context.Context, a *subprocess, b *client.Lease, storeURL string) error {
	lease := b.Lease()
	if err := a.writeOnce(); err != nil {
		return err
	}
	if err := put(ctx, storeURL, lease.ProcessID, "report of b", lease.FencingToken); err != nil {
		return err
	}
	if err := a.writeOnce(); err != nil {
		return err
	}
	_, err := b.CompleteProcess(ctx, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null")})
	return err
}

// takeOver claims the process for worker b as soon as worker a's lease has expired.
func takeOver(ctx context.Context, c *client.Client, process string) (*client.Lease, error) {
	owner := client.LocalOwner("worker-b")
	for {
		lease, err := c.Claim(ctx, process, owner, time.Minute)
		var busy *client.BusyError
		if err == nil {
			say("worker b", "holds %s under fencing token %d", process, lease.Fence().FencingToken)
			return lease, nil
		} else if !errors.As(err, &busy) {
			return nil, err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
