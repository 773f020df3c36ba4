package shop

import (
	"context"
	cryptorand "crypto/rand"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"app/billing"

	"github.com/google/uuid"
	"github.com/hashicorp/go-hclog"
	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

type shop struct{ clock func() time.Time }

func register(w *work.Worker) {
	s := shop{clock: time.Now} // want time.Now
	work.HandleWorkflow(w, "wrong", s.wrong)
	work.HandleWorkflow(w, "again", s.wrong)
	work.HandleWorkflow(w, "right", right)
	work.HandleWorkflow(w, "imported", billing.Workflow) // want billing.Workflow, which
	work.HandleWorkflow(w, "literal", func(context.Context, *work.Run, int) (int, error) {
		return rand.Int(), nil // want random numbers
	})
	work.Handle(w, "plain", func(context.Context, *work.Run, int) (int, error) { return rand.Int(), nil })
}

func (s shop) wrong(ctx context.Context, run *work.Run, items map[string]int) (any, error) {
	go fmt.Println() // want a go statement
	select {         // want a select statement
	default:
	}
	for range items { // want the order of a map
		billing.Step(ctx, run, pause)
	}
	for range ctx.Done() { // want a range over a channel
	}
	<-ctx.Done() // want a channel receive

	work.Map[string, int](ctx, run, "items", slices.Collect(maps.Keys(items)), 1, nil) // want the order of a map

	for name := range maps.Keys(items) { // want the order of a map
		work.Timer(ctx, run, name, time.Hour)
	}
	for _, future := range map[int]*work.Future[int]{} { // want the order of a map
		future.Await(ctx)
	}
	for id := range items { // want the order of a map
		work.AwaitChild[int](ctx, run, id)
	}
	s.clock()
	recurse(3, func() { rand.N(3) })                                        // want random numbers
	cryptorand.Text()                                                       // want random numbers
	uuid.NewString()                                                        // want create the ID in a step
	context.WithTimeout(ctx, time.Hour)                                     // want work.WithTimeout
	client.Lock(ctx, nil, "lock", time.Minute)                              // want inside a step, or give the job a serial key
	new(sync.WaitGroup).Go(func() {})                                       // want work.Go
	billing.Ledger[int]{}.Stamp()                                           // want billing.Stamp, which at billing.go:15 uses time.Now: use Run.Now
	billing.Call(func() { time.Now() })                                     // want time.Now
	branch := func(context.Context) (int, error) { return rand.Int(), nil } // want random numbers
	work.Go(ctx, run, branch)
	return work.Do(ctx, run, time.Now().String(), step) // want time.Now
}

func recurse[T any](value T, fn func()) {
	recurse(value, fn)
	fn()
	time.Sleep(time.Second) // want work.Timer
}

func right(ctx context.Context, run *work.Run, items map[string]int) (any, error) {
	send := func(context.Context, uint64) error { return fmt.Errorf("%v", time.Now()) }
	work.Question[bool](ctx, run, "first", time.Hour, send)
	prompt := work.Prompt{Send: send}
	prompt.Send = send
	work.QuestionWith[bool](ctx, run, "second", time.Hour, prompt)
	worksql.Do(ctx, run, "sql", nil, func(context.Context, *sql.Tx) (int, error) { return rand.Int(), nil })
	wrapper := func(fn func()) { billing.Step(ctx, run, fn) }
	wrapper(pause)
	for _, undo := range append([]func(){pause}, pause) {
		wrapper(undo)
	}
	for _, name := range slices.Sorted(maps.Keys(items)) {
		work.Do[int](ctx, run, name, step)
	}
	for name := range items {
		work.Logger(ctx, run).Info(name, "lag", time.Since(run.Now()))
	}
	log.Println(time.Now())
	hclog.Default().Info("a library reads the clock")
	rand.New(rand.NewPCG(1, 2)).Int()
	run.Now().After(time.Unix(0, 0))
	context.WithCancel(ctx)
	billing.Measure()
	pause() //workflowvet:ignore
	return json.Marshal(items)
}

func pause() { time.Sleep(time.Second) }

func step(context.Context) (int, error) { return rand.Int(), nil }
