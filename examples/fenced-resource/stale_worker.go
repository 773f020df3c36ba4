//go:build unix

package main

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
)

// ttl is the TTL of worker a's lease. It is short so that the example finishes quickly.
const ttl = 2 * time.Second

// staleWorker runs worker a. It checks its lease before writing, as it should, but is paused
// between the check and the write, which no check can prevent. Each line on stdin triggers another
// write.
func staleWorker(ctx context.Context, c *client.Client, storeURL, process string) error {
	lease, err := c.Claim(ctx, process, client.LocalOwner("worker-a"), ttl)
	if err != nil {
		return err
	}
	defer lease.Release(ctx)
	token := lease.Fence().FencingToken
	say("worker a", "holds %s under fencing token %d", process, token)
	if err := put(ctx, storeURL, process, "draft of a", token); err != nil {
		return err
	}
	if err := lease.Err(); err != nil {
		return err
	}
	say("worker a", "checked its lease and is about to write")

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := put(ctx, storeURL, process, "stale write of a", token); err == nil {
			return fmt.Errorf("worker a: the store accepted a stale write under fencing token %d", token)
		}
		say("worker a", "was rejected; lease error: %v", lease.Err())
	}
	return nil
}

// put writes a text to the store.
func put(ctx context.Context, storeURL, process, content string, token uint64) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, storeURL+"/"+process, strings.NewReader(content))
	if err != nil {
		return err
	}
	request.Header.Set(tokenHeader, strconv.FormatUint(token, 10))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return fmt.Errorf("the store returned %s", response.Status)
	}
	return nil
}
