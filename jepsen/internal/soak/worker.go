package soak

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// WorkerCommand is the subcommand of the harness that calls [RunWorker].
const WorkerCommand = "soak-worker"

const (
	// The SDKs have another kind of child, because Go workers would get all the jobs of a shared one.
	childKind, signalName, streamName = "uppercase-go", "word", "out"

	leaseTTL = 5 * time.Second
)

// leaked is the worker's planted leak.
var leaked sync.Map

// orderKind returns the kind of a language's workflow, which no other language could resume.
func orderKind(language string) string { return "order-" + language }

func retries() []work.Option {
	return []work.Option{work.Attempts(0), work.Backoff(100*time.Millisecond, time.Second)}
}

// RunWorker runs the Go worker, which responds to each line of input with its measures. soak.py and
// soak.ts in jepsen/sdkload/programs do the same, and also take locks.
func RunWorker(ctx context.Context, in io.Reader, out io.Writer) error {
	cluster, err := client.Dial(strings.Split(os.Getenv("HOLDFAST_ADDRS"), ","), client.WithEnvironment())
	if err != nil {
		return err
	}
	defer cluster.Close()
	database, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer database.Close()
	// The journals of jobs that finish elsewhere would take a day to fill the default cache.
	worker := work.NewWorker(cluster, work.WithConcurrency(4), work.WithLeaseTTL(leaseTTL), work.WithJournalCache(64<<10))
	work.HandleWith(worker, childKind, uppercase, work.HandlerVersion(1))
	work.HandleWorkflow(worker, orderKind("go"), func(ctx context.Context, run *work.Run, id string) (string, error) {
		return order(ctx, run, database, id)
	})
	go serveMeasures(in, out)
	return worker.Run(ctx)
}

func order(ctx context.Context, run *work.Run, database *sql.DB, id string) (string, error) {
	text, err := work.Do(ctx, run, "announce", func(ctx context.Context) (string, error) {
		if os.Getenv("PLANT_LEAK") == "true" {
			leaked.Store(id, make([]byte, 2<<20))
		}
		_, err := io.WriteString(work.Stream(ctx, run, streamName), id)
		return id, err
	})
	if err != nil {
		return "", err
	}
	for _, name := range signals {
		scope := work.Scope(ctx, name)
		word, err := work.OnSignal[string](scope, run, signalName).Await(scope)
		if err != nil {
			return "", err
		}
		text += " " + word
	}
	if _, err := work.Timer(ctx, run, "rest", 100*time.Millisecond).Await(ctx); err != nil {
		return "", err
	}
	result, err := work.Spawn[string](ctx, run, "child", childKind, text, retries()...).Await(ctx)
	if err != nil {
		return "", err
	}
	return worksql.Do(ctx, run, "save", database, func(ctx context.Context, tx *sql.Tx) (string, error) {
		_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ($1, $2)", id, result)
		return result, err
	})
}

func uppercase(ctx context.Context, run *work.Run, text string) (string, error) {
	return work.Do(ctx, run, "convert", func(context.Context) (string, error) {
		time.Sleep(300 * time.Millisecond) // so that faults find steps in flight
		return strings.ToUpper(text), nil
	})
}

func serveMeasures(in io.Reader, out io.Writer) {
	for requests := bufio.NewScanner(in); requests.Scan(); {
		// It takes two collections to empty a sync.Pool.
		runtime.GC()
		runtime.GC()
		var memory runtime.MemStats
		runtime.ReadMemStats(&memory)
		response := measures{liveHeap: float64(memory.HeapAlloc), goroutines: float64(runtime.NumGoroutine())}
		_ = json.NewEncoder(out).Encode(response) // fails only if the harness has exited
	}
}
