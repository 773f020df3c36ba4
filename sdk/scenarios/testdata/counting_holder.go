// This application increments the counter at SCENARIO_URL under a lock, again and again. It runs with
// the previous release's client and with today's, and exits if a call fails or it loses the lock.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/client"
)

func main() {
	ctx := context.Background()
	c, err := client.Dial(nil)
	check(err)
	for {
		lease, err := client.Lock(ctx, c, "locks/counter", 30*time.Second, client.WithTemporary())
		check(err)
		increment(os.Getenv("SCENARIO_URL"), lease.Fence().FencingToken)
		check(lease.Err())
		check(lease.Release(ctx))
	}
}

func increment(url string, token uint64) {
	read, err := http.Post(fmt.Sprintf("%s/read/%d", url, token), "", nil)
	check(err)
	defer read.Body.Close()
	var value int
	_, err = fmt.Fscan(read.Body, &value)
	check(err)
	// A rival that was wrongly granted the lock needs time to read too.
	time.Sleep(10 * time.Millisecond)
	written, err := http.Post(fmt.Sprintf("%s/write/%d/%d", url, token, value+1), "", nil)
	check(err)
	check(written.Body.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
