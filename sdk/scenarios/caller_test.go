//go:build unix && slow

package scenarios

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// This file is the Go caller of the failover and lock scenarios. README.md specifies its calls.

func runCaller(call, argument string) error {
	ctx := context.Background()
	switch call {
	case "idle":
		return runIdleWorkers(ctx, argument)
	case "increment":
		return increment(argument, os.Getenv("HOLDFAST_FENCING_TOKEN"))
	}
	c, err := client.Dial(nil)
	if err != nil {
		return err
	}
	defer c.Close()
	switch call {
	case "submit":
		return keepSubmitting(ctx, c, argument)
	case "await":
		return awaitResult(ctx, c, argument)
	case "watch":
		return watchChanges(ctx, c, argument)
	case "lock":
		return holdLock(ctx, c, argument, work.DefaultLeaseTTL)
	case "hold":
		return holdLock(ctx, c, argument, holdTTL)
	case "nest":
		return nestLock(ctx, c, argument)
	case "count":
		return keepCounting(ctx, c, argument)
	}
	return fmt.Errorf("unknown call %q", call)
}

func reportProgress() { fmt.Println("ok") }

func keepSubmitting(ctx context.Context, c *client.Client, kind string) error {
	for {
		if _, err := work.Submit(ctx, c, kind, nil); err != nil {
			return err
		}
		reportProgress()
		time.Sleep(50 * time.Millisecond)
	}
}

func awaitResult(ctx context.Context, c *client.Client, id string) error {
	if _, err := c.GetProcess(ctx, id); err != nil {
		return err
	}
	reportProgress()
	if _, err := work.Await[any](ctx, c, id); err != nil {
		return err
	}
	reportProgress()
	return nil
}

func watchChanges(ctx context.Context, c *client.Client, id string) error {
	watch := c.WatchChanges(registry.ChangeCursor{})
	defer watch.Close()
	if _, err := watch.Begin(ctx); err != nil {
		return err
	}
	reportProgress()
	for {
		change, err := watch.Next(ctx)
		if err != nil {
			return err
		}
		if change.ProcessID == id {
			reportProgress()
			return nil
		}
	}
}

// holdTTL is that of the call "hold" in every language.
const holdTTL = 4 * time.Second

func holdLock(ctx context.Context, c *client.Client, name string, ttl time.Duration) error {
	lease, err := client.Lock(ctx, c, name, ttl)
	if err != nil {
		return err
	}
	reportProgress()
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	if err := lease.Err(); err != nil {
		return err
	}
	return lease.Release(ctx)
}

func nestLock(ctx context.Context, c *client.Client, name string) error {
	outer, err := client.Lock(ctx, c, name, work.DefaultLeaseTTL)
	if err != nil {
		return err
	}
	defer outer.Release(ctx)
	_, err = client.Lock(outer.Context(), c, name, work.DefaultLeaseTTL)
	return err
}

// The callers of the other languages have the same lock and TTL.
const (
	counterLock = "locks/counter"
	counterTTL  = 5 * time.Second
)

func keepCounting(ctx context.Context, c *client.Client, url string) error {
	for {
		lease, err := client.Lock(ctx, c, counterLock, counterTTL, client.WithTemporary())
		if err != nil {
			return err
		}
		if err := increment(url, fmt.Sprint(lease.Fence().FencingToken)); err != nil {
			return err
		}
		if lease.Err() != nil {
			reportProgress()
		}
		if err := lease.Release(ctx); err != nil {
			log.Print(err) // the client retries it in the background
		}
	}
}

// increment ignores a loss of the lock, so that a late write reaches the store.
func increment(url, token string) error {
	read, err := http.Post(url+"/read/"+token, "", nil)
	if err != nil {
		return err
	}
	defer read.Body.Close()
	var value int
	if _, err := fmt.Fscan(read.Body, &value); err != nil {
		return err
	}
	written, err := http.Post(fmt.Sprintf("%s/write/%s/%d", url, token, value+1), "", nil)
	if err != nil {
		return err
	}
	return written.Body.Close()
}

func runIdleWorkers(ctx context.Context, count string) error {
	n, err := strconv.Atoi(count)
	if err != nil {
		return err
	}
	stopped := make(chan error)
	for i := range n {
		c, err := client.Dial(nil)
		if err != nil {
			return err
		}
		w := work.NewWorker(c, work.WithWorkerID(fmt.Sprint("idle-", i)))
		work.Handle(w, "idle", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
		go func() { stopped <- w.Run(ctx) }()
		time.Sleep(10 * time.Millisecond)
	}
	reportProgress()
	return <-stopped
}
