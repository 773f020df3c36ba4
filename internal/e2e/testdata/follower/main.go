// Command follower prints the stream "reply" of a job, a line for each chunk, and then the job's result.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	ctx, addr, id := context.Background(), os.Args[1], os.Args[2]
	c, err := client.Dial([]string{addr})
	if err != nil {
		log.Fatal(err)
	}
	results := make(chan string)
	go func() {
		result, err := work.Await[string](ctx, c, id)
		if err != nil {
			log.Fatal(err)
		}
		results <- result
	}()
	for chunk, err := range work.Follow(ctx, c, id, "reply", "") {
		if err != nil || chunk.Reset || chunk.Gap {
			log.Fatal(chunk, err)
		}
		fmt.Println(chunk.Text)
	}
	fmt.Println(<-results)
}
