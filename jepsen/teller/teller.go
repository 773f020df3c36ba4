// Package teller is the Go process of the bank workload. It commits the transactions that it reads,
// and runs transfers as SQL steps. The tellers in jepsen/sdkload/programs do the same.
package teller

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	signalName  = "approval"
	concurrency = 8

	orderQuery = "SELECT order_transfer($1)"
	postQuery  = "SELECT post($1, $2, $3)"
)

// driver is a way to use the database.
type driver interface {
	begin(ctx context.Context) (transaction, error)
	// post runs the SQL step debit or credit.
	post(ctx context.Context, run *work.Run, transfer history.Transfer, step, note string) (entry int, err error)
}

type transaction interface {
	// order inserts a transfer, and submits its job.
	order(ctx context.Context, transfer history.Transfer, options ...work.Option) (id string, err error)
	signal(ctx context.Context, id, value string) error
	commit(ctx context.Context) error
	rollback(ctx context.Context)
}

type teller struct {
	driver
	mu  sync.Mutex
	out *json.Encoder
}

// Run works with the driver sql or pgx until ctx is done.
func Run(ctx context.Context, driver string, in io.Reader, out io.Writer) error {
	leaseTTL, err := time.ParseDuration(os.Getenv("LEASE_TTL_MS") + "ms")
	if err != nil {
		return err
	}
	t := &teller{out: json.NewEncoder(out)}
	if t.driver, err = open(ctx, driver, os.Getenv("DATABASE_URL")); err != nil {
		return err
	}
	cluster, err := client.Dial(strings.Split(os.Getenv("HOLDFAST_ADDRS"), ","), client.WithAttemptTimeout(time.Second))
	if err != nil {
		return err
	}
	defer cluster.Close()
	worker := work.NewWorker(cluster, work.WithConcurrency(concurrency), work.WithLeaseTTL(leaseTTL), work.WithDrainTimeout(200*time.Millisecond))
	work.HandleWith(worker, history.GoTransfer, t.handle, work.HandlerVersion(1))
	t.report(history.Report{Type: history.ReportReady})
	go t.serve(ctx, json.NewDecoder(in))
	return worker.Run(ctx)
}

func (t *teller) report(report history.Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.out.Encode(report) // fails only if the harness has exited
}

func (t *teller) serve(ctx context.Context, in *json.Decoder) {
	for {
		var plan history.Transaction
		if in.Decode(&plan) != nil {
			return
		}
		go func() {
			report := history.Report{Type: history.ReportAborted, Name: plan.Name}
			if err := t.transact(ctx, plan); err != nil {
				report.Error = err.Error()
			} else if !plan.RollBack {
				report.Type = history.ReportCommitted
			}
			t.report(report)
		}()
	}
}

func (t *teller) transact(ctx context.Context, plan history.Transaction) error {
	tx, err := t.begin(ctx)
	if err != nil {
		return err
	}
	defer tx.rollback(ctx)
	for _, transfer := range plan.Transfers {
		options := []work.Option{work.Attempts(0), work.Backoff(50*time.Millisecond, 500*time.Millisecond)}
		if transfer.Serial != "" {
			options = append(options, work.Serial(transfer.Serial))
		}
		id, err := tx.order(ctx, transfer, options...)
		if err != nil {
			return err
		}
		for _, value := range transfer.Signals {
			if err := tx.signal(ctx, id, value); err != nil {
				return err
			}
		}
	}
	time.Sleep(time.Duration(plan.HoldMs) * time.Millisecond)
	if plan.RollBack {
		return nil
	}
	return tx.commit(ctx)
}

func (t *teller) handle(ctx context.Context, run *work.Run, transfer history.Transfer) (int, error) {
	var signals []string
	for i := range transfer.Signals {
		scope := work.Scope(ctx, fmt.Sprint(i))
		value, err := work.OnSignal[string](scope, run, signalName).Await(scope)
		if err != nil {
			return 0, err
		}
		signals = append(signals, value)
	}
	debit, err := t.post(ctx, run, transfer, "debit", strings.Join(signals, " "))
	if err != nil {
		return 0, err
	}
	return t.post(ctx, run, transfer, "credit", strconv.Itoa(debit))
}
