// Command shards shares twelve shards among however many copies of it are running. Start a cluster
// with `holdfast dev`, then run it in several terminals. docs/guides/shards.md explains it.
package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

const shards, memberPrefix = 12, "locks/members/"

var (
	ttl   = flag.Duration("ttl", 15*time.Second, "how long a crashed worker keeps its shards")
	store = flag.String("store", os.Getenv("HOLDFAST_EFFECTS"), "URL of a fenced store (default none, or that of holdfast break)")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	// region join
	me := memberPrefix + rand.Text()[:8]
	for ctx.Err() == nil {
		member, err := client.Lock(ctx, c, me, *ttl)
		if err == nil {
			err = balance(member.Context(), c, me)
			release(member)
		}
		log.Printf("not a member: %v", err)
		time.Sleep(100 * time.Millisecond)
	}
	// endregion
}

// region balance
// balance runs this worker's shards until ctx is done, and returns once all of them have stopped.
func balance(ctx context.Context, c *client.Client, me string) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stopAll := context.WithCancel(ctx)
	defer stopAll()
	members, stops := make(map[string]bool), make(map[string]context.CancelFunc)
	for changed, err := range client.ObserveLocks(ctx, c, registry.LockFilter{Prefix: memberPrefix}) {
		if err != nil {
			return err
		}
		for _, lock := range changed {
			members[lock.Name] = true
			if lock.Holder == "" {
				delete(members, lock.Name)
			}
		}
		for i := range shards {
			shard := fmt.Sprint("locks/shards/", i)
			mine, stop := ownerOf(shard, members) == me, stops[shard]
			if mine && stop == nil {
				ctx, stop := context.WithCancel(ctx)
				stops[shard] = stop
				running.Go(func() { own(ctx, c, shard) })
			} else if !mine && stop != nil {
				stop()
				delete(stops, shard)
			}
		}
	}
	return nil
}

// endregion

// region owner
// ownerOf returns the member whose hash with the shard is the highest.
func ownerOf(shard string, members map[string]bool) (owner string) {
	highest := ""
	for member := range members {
		hash := sha256.Sum256([]byte(member + " " + shard))
		if score := string(hash[:]); score > highest {
			owner, highest = member, score
		}
	}
	return owner
}

// endregion

// region own
// own works on a shard whenever it holds the shard's lock, until ctx is done.
func own(ctx context.Context, c *client.Client, shard string) {
	for ctx.Err() == nil {
		lease, err := client.Lock(ctx, c, shard, *ttl)
		if err != nil {
			log.Printf("not waiting for %s: %v", shard, err)
			time.Sleep(100 * time.Millisecond)
			continue
		}
		log.Printf("started %s", shard)
		for lease.Context().Err() == nil {
			poll(shard, lease.Fence().FencingToken)
		}
		log.Printf("stopped %s", shard)
		release(lease) // only now may the next owner start
	}
}

// endregion

// poll stands for one batch of a shard's work. The store rejects it if the shard has moved meanwhile.
func poll(shard string, token uint64) {
	time.Sleep(250 * time.Millisecond)
	if *store == "" {
		return
	}
	web := http.Client{Timeout: time.Second}
	response, err := web.Post(fmt.Sprintf("%s?lock=%s&fencing_token=%d", *store, shard, token), "", nil)
	if err != nil {
		log.Printf("failed to save %s: %v", shard, err)
		return
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		log.Printf("failed to save %s: %s", shard, response.Status)
	}
}

// release has a context of its own, because that of the work is done by now.
func release(lease *client.Lease) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = lease.Release(ctx) // the client retries in the background
}
