package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// shop charges invoices, sends receipts and writes reports. It is correct unless --plant adds a
// bug.
type shop struct {
	client *client.Client
	plant  string
}

type invoice struct{ Number int }

func runShop(plant string) error {
	if !slices.Contains([]string{"", "no-key", "deaf", "clock-id"}, plant) {
		return fmt.Errorf("--plant must be no-key, deaf or clock-id, not %q", plant)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	c, err := client.Dial(nil)
	if err != nil {
		return err
	}
	defer c.Close()
	s := shop{c, plant}
	// A short TTL and drain timeout fit more faults into a run.
	w := work.NewWorker(c, work.WithLeaseTTL(2*time.Second), work.WithDrainTimeout(time.Second))
	work.HandleWith(w, "invoice", s.invoice, work.HandlerVersion(1), work.Checkable())
	work.HandleWith(w, "receipt", func(context.Context, *work.Run, invoice) (string, error) { return "sent", nil }, work.Checkable())
	work.HandleWith(w, "report", s.report, work.Checkable())
	return w.Run(ctx)
}

func (s shop) invoice(ctx context.Context, run *work.Run, in invoice) (string, error) {
	_, err := work.Do(ctx, run, "charge", func(ctx context.Context) (bool, error) {
		key := work.IdempotencyKey(ctx) // the same in every attempt, on every worker
		if s.plant == "no-key" {
			key = ""
		}
		return true, charge(ctx, run.ID(), key)
	})
	if err != nil {
		return "", err
	}
	id := run.ID() + "-receipt" // deterministic, so that a replay submits the same job
	if s.plant == "clock-id" {
		id = fmt.Sprint("receipt-", time.Now().UnixNano())
	}
	_, err = work.Submit(ctx, s.client, "receipt", in, work.ID(id))
	return "paid", err
}

func charge(ctx context.Context, job, key string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("HOLDFAST_EFFECTS")+"/charge?job="+url.QueryEscape(job), nil)
	if err != nil {
		return err
	}
	if key != "" {
		request.Header.Set("Idempotency-Key", key)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the payment service returned %s", response.Status)
	}
	return nil
}

func (s shop) report(ctx context.Context, _ *work.Run, _ struct{}) (string, error) {
	if s.plant == "deaf" {
		ctx = context.Background()
	}
	select {
	case <-time.After(6 * time.Second): // simulates the work
		return "written", nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}
