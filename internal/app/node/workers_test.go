package node_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestGoAndHTTPWorkersAreListedThroughAFollower(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes := nodetest.StartWithFixedLeader(t, 3, func(c *node.Config) { c.HTTPAddr = "127.0.0.1:0" })
	api := "http://" + nodes.Nodes[(nodes.AwaitLeader()+1)%3].HTTPAddr() + "/api/v1/"
	c := mustClient(t, nodes.Addrs())
	if _, err := work.Submit(t.Context(), c, "email", 1); err != nil {
		t.Fatal(err)
	}
	w := work.NewWorker(c, work.WithWorkerID("go"), work.WithConcurrency(1), work.WithDrainTimeout(0))
	work.Handle(w, "email", func(ctx context.Context, _ *work.Run, _ int) (int, error) {
		<-ctx.Done()
		return 0, ctx.Err()
	})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { w.Run(ctx) })

	host, _ := os.Hostname()
	nodetest.Eventually(t, "both workers are listed", func() error {
		// Like a released Go worker, this one says only what a claim needs.
		send(t, "POST", api+"ClaimNext", `{"owner":{"owner_id":"web:7","incarnation_id":"1",
			"liveness":{"kind":"local_process","host_id":"h","boot_id":"b","pid":7,"process_start":"1"}},"ttl_ms":1000,"limit":1,"kinds":["fax"]}`)
		list, err := c.ListWorkers(ctx, registry.WorkerQuery{})
		var got []string
		for _, w := range list.Workers {
			got = append(got, fmt.Sprintf("%s %s %v %d/%d %v", w.Name, w.Host, w.Kinds, w.Running, w.Slots, w.Version != ""))
		}
		if strings.Join(got, "; ") != "go "+host+" [email] 1/1 true; web:7 web [fax] 0/0 false" {
			return fmt.Errorf("got %q, %v", got, err)
		}
		if _, body := send(t, "POST", api+"ListWorkers", `{"kind":"email"}`); !strings.Contains(body, `"name":"go"`) || !strings.Contains(body, `"total":1`) {
			return fmt.Errorf("over HTTP: %s", body)
		}
		return nil
	})
}
