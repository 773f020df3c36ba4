// This application holds the lock locks/emulated and the job emulated until it is killed. The stage
// arm64 runs it under qemu-user, where `lease hold` and `worker run` cannot start their guard.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	ctx := context.Background()
	c, err := client.Dial(nil)
	check(err)
	_, err = client.Lock(ctx, c, "locks/emulated", time.Hour)
	check(err)
	_, err = work.Submit(ctx, c, "emulated", 0, work.ID("emulated"))
	check(err)
	w := work.NewWorker(c, work.WithLeaseTTL(time.Hour))
	work.Handle(w, "emulated", func(ctx context.Context, _ *work.Run, _ int) (int, error) {
		fmt.Println("ready: holding the lock and the job")
		<-ctx.Done()
		return 0, context.Cause(ctx)
	})
	check(w.Run(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
