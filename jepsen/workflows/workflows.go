// Package workflows is the Go worker and client of the workload of that name. It runs the programs of
// package workflowtest. Those in jepsen/sdkload/programs do the same for the SDKs, and run all children.
package workflows

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/workflowtest"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// Kind is that of the workflows' jobs.
const Kind = "generated-go"

// Process is a worker or a client. The simulation runs several in one address space.
type Process struct {
	Cluster *client.Client
	// Report must be safe for concurrent use.
	Report func(history.Report)
}

// Run acts as a worker or a client until ctx is done.
func Run(ctx context.Context, role string, in io.Reader, out io.Writer) error {
	addrs := strings.Split(os.Getenv("HOLDFAST_ADDRS"), ",")
	cluster, err := client.Dial(addrs, client.WithAttemptTimeout(time.Second), client.WithRetryTimeout(10*time.Minute))
	if err != nil {
		return err
	}
	defer cluster.Close()
	p := &Process{Cluster: cluster, Report: reportTo(out)}
	p.Report(history.Report{Type: history.ReportReady})
	switch role {
	case "worker":
		return p.work(ctx)
	case "client":
		go p.serve(ctx, json.NewDecoder(in))
		<-ctx.Done()
		return nil
	}
	return fmt.Errorf("unknown role %q: choose worker or client", role)
}

func reportTo(out io.Writer) func(history.Report) {
	var mu sync.Mutex
	return func(report history.Report) {
		mu.Lock()
		defer mu.Unlock()
		_ = json.NewEncoder(out).Encode(report) // fails only if the harness has exited
	}
}

func programOf(seed uint64) workflowtest.Program { return workflowtest.Generate(seed, 3) }

func newValue() int64 { return 1 + rand.Int64N(1<<48) }

func chance(probability float64) bool { return rand.Float64() < probability }
