// This application takes locks, and prints their leases by name, as JSON. It exits while it holds them,
// except for those with "released" in their name.
//
// Each argument is the name of a lock. One that begins with "temporary" is a temporary lock, and one
// that begins with "semaphore" is a semaphore with two slots.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

func main() {
	ctx := context.Background()
	c, err := client.Dial(nil)
	check(err)
	leases := make(map[string]registry.ProcessLease)
	for _, name := range os.Args[1:] {
		var options []client.LeaseOption
		switch {
		case strings.HasPrefix(name, "temporary"):
			options = append(options, client.WithTemporary())
		case strings.HasPrefix(name, "semaphore"):
			options = append(options, client.WithSlots(2))
		}
		lock, err := client.Lock(ctx, c, name, time.Hour, options...)
		check(err)
		leases[lock.Lease().ProcessID] = lock.Lease()
		if strings.Contains(name, "released") {
			check(lock.Release(ctx))
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(leases))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
