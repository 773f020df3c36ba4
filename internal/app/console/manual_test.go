package console_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestPicturesOfTheManual makes the pictures of docs/operations/console.md. Each subtest is a file.
func TestPicturesOfTheManual(t *testing.T) {
	if os.Getenv("HOLDFAST_PICTURES") == "" {
		t.Skip("set HOLDFAST_PICTURES to the folder for the pictures")
	}
	ctx, s := registry.WithAuthor(t.Context(), "ann"), startSite(t, 3)
	s.front.madeUpHour("email", "invoice")
	for kind, n := range map[string]int{"email": 31, "report": 6, "thumbnail": 12} {
		for i := range n {
			s.submit(t, kind, fmt.Sprint(kind, "-", 100+i))
		}
		for range n / 5 {
			s.next(t, kind)
		}
	}
	for i := range 3 {
		s.submit(t, "invoice", fmt.Sprint("invoice-", 2104+i), work.Attempts(1))
		s.failAttempt(t, "invoice", "the bank does not answer")
	}
	s.submit(t, "invoice", "invoice-2107")
	s.next(t, "invoice")
	check(t, s.SetLimit(ctx, registry.LimitTarget{Key: "kind/invoice"}, registry.Limit{Running: new(uint64(20))}))
	check(t, s.PauseLimit(ctx, registry.LimitTarget{Key: "kind/report"}, "the printer is broken"))
	check(t, work.SetSchedule(ctx, s, work.ScheduleSpec{Name: "monthly", Times: "0 3 1 * *", Kind: "invoice"}))
	s.submit(t, "thumbnail", "thumbnail-112")
	s.fail(t, "thumbnail-112", work.FailurePanic, "index out of range")

	s.submit(t, "agent", "trip-to-turin", work.Label("customer", "ann"))
	step := func(payload string) {
		_, err := s.AppendEvent(ctx, "trip-to-turin", registry.ProcessEventAppendRequest{EventType: work.EventStep, Payload: registry.JSON(payload)}, nil)
		check(t, err)
	}
	s.failAttempt(t, "agent", "the model did not answer in time")
	s.next(t, "agent")
	step(`{"name":"plan","value":{"by":"train","nights":2}}`)
	step(`{"name":"book","value":"TO-4471"}`)

	b := openBrowser(t, s.front.URL)
	for _, picture := range []struct {
		name, address, text string
		dark                bool
	}{
		{"console", "", "4 processes need a look.", false},
		{"timeline", "process?id=trip-to-turin", "Step book is done", false},
		{"console-list", "processes?status=any&kind=invoice", "4 processes match", false},
		{"console-activity", "activity", "Time waited", true},
	} {
		t.Run(picture.name, func(t *testing.T) {
			b := b.in(t)
			b.size(1280, 600)
			b.dark(picture.dark)
			b.open(picture.address)
			b.see(picture.text)
			b.picture()
			b.fine()
		})
	}
}
