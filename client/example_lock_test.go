package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// Ten goroutines update one balance in turn. With the result of [client.Dial] in place of the
// in-memory registry, they can be on different machines.
func ExampleLock() {
	ctx, r := context.Background(), memory.New()
	balance := 0
	var depositors sync.WaitGroup
	for range 10 {
		depositors.Go(func() {
			lease, err := client.Lock(ctx, r, "locks/balance", 30*time.Second)
			if err != nil {
				log.Fatal(err)
			}
			defer lease.Release(ctx)
			// Longer work must stop when lease.Context() is canceled.
			balance += 5
		})
	}
	depositors.Wait()
	fmt.Println(balance)
	// Output: 50
}

// Try once, and learn who holds the lock.
func ExampleLock_tryLock() {
	ctx, r := context.Background(), memory.New()
	lease, err := client.Lock(ctx, r, "locks/nightly", 30*time.Second, client.WithOwnerName("host-a"))
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(ctx)

	_, err = client.Lock(ctx, r, "locks/nightly", 30*time.Second, client.WithMaxWait(0))
	if busy, ok := errors.AsType[*client.BusyError](err); ok {
		fmt.Println("held by", busy.Holder.Owner.OwnerID)
	}
	// Output: held by host-a
}

// A semaphore with two slots admits two holders.
func ExampleLock_semaphore() {
	ctx, r := context.Background(), memory.New()
	for range 3 {
		lease, err := client.Lock(ctx, r, "locks/gpus", 30*time.Second, client.WithSlots(2), client.WithMaxWait(0))
		if errors.As(err, new(*client.BusyError)) {
			fmt.Println("all slots are taken")
			return
		}
		if err != nil {
			log.Fatal(err)
		}
		defer lease.Release(ctx)
		fmt.Println("slot", lease.Slot())
	}
	// Output:
	// slot 0
	// slot 1
	// all slots are taken
}

// Follow the leader of an election until it resigns.
func ExampleObserveLocks() {
	ctx, r := context.Background(), memory.New()
	leader, err := client.Lock(ctx, r, "locks/leader", 15*time.Second, client.WithOwnerName("10.0.0.1:8080"))
	if err != nil {
		log.Fatal(err)
	}

	for changed, err := range client.ObserveLocks(ctx, r, registry.LockFilter{Name: "locks/leader"}) {
		if err != nil {
			log.Fatal(err)
		}
		for _, lock := range changed {
			if lock.Holder == "" {
				fmt.Println("there is no leader")
				return
			}
			fmt.Println("the leader is", lock.Holder)
			leader.Release(ctx)
		}
	}
	// Output:
	// the leader is 10.0.0.1:8080
	// there is no leader
}
