//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const sharedQuota = 4 << 20

// startWithShares starts a node on which each kind has the same share.
func startWithShares(t *testing.T, share registry.Limit) *client.Client {
	addrs := nodetest.Start(t, 1, func(config *node.Config) { config.Limits.StateBytes = sharedQuota }).Addrs()
	c, err := client.Dial(addrs)
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	noError(t, c.SetLimit(t.Context(), registry.LimitTarget{Key: registry.KindKeyPrefix, Each: true}, share))
	return c
}

func isOverShare(err error, key string) bool {
	rejected, ok := errors.AsType[*registry.Error](err)
	return ok && rejected.Code == registry.CodeQuotaExceeded && rejected.Fields.Detail == key
}

// Both kinds use one client, which sends concurrent submissions in one atomic batch.
func TestShare_FloodDoesNotStopAnotherKind(t *testing.T) {
	c := startWithShares(t, registry.Limit{Unfinished: new(uint64(20)), Bytes: new(uint64(sharedQuota / 8))})
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	var running, flood sync.WaitGroup
	defer running.Wait()
	defer flood.Wait()
	defer cancel()
	w := work.NewWorker(c, work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "page", func(_ context.Context, _ *work.Run, i int) (int, error) { return i, nil })
	work.Handle(w, "report", func(ctx context.Context, run *work.Run, count int) (int, error) {
		var pages []*work.Future[int]
		for i := range count {
			pages = append(pages, work.Spawn[int](ctx, run, strconv.Itoa(i), "page", i))
		}
		results, err := work.All(ctx, pages...)
		return len(results), err
	})
	running.Go(func() { _ = w.Run(ctx) })

	// Each round submits half the quota, and a report with more pages than their share.
	input := strings.Repeat("x", sharedQuota/64)
	for range 4 {
		for range 32 {
			flood.Go(func() {
				if _, err := work.Submit(ctx, c, "flood", input); err != nil && ctx.Err() == nil && registry.IsDefinite(err) && !isOverShare(err, "kind/flood") {
					t.Errorf("a submission of the flood: %v", err)
				}
			})
		}
		report, err := work.Submit(ctx, c, "report", 30)
		noError(t, err)
		if pages := awaitResult[int](t, c, report.ID); pages != 30 {
			t.Errorf("the report has %d pages", pages)
		}
		flood.Wait()
	}
	keys, err := c.ListLimitKeys(ctx, "kind/flood", registry.PageRequest{})
	if err != nil || len(keys.Items) != 1 || keys.Items[0].Unfinished != 7 {
		t.Errorf("the flood has %+v, want the 7 jobs that fit into its bytes: %v", keys.Items, err)
	}
}
