package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func sequencesOf(events []registry.ProcessEvent) string {
	sequences := []uint64{}
	for _, e := range events {
		sequences = append(sequences, e.Sequence)
	}
	return fmt.Sprint(sequences)
}

// wakes lists the wakes of a process that fit on a page.
func (r *rig) wakes(id string) (sequences string) {
	r.m.Read(func(v View) {
		page, err := v.WakeEventsAfter(id, 0, registry.PageRequest{})
		wantCode(r, "error", err, 0)
		sequences = sequencesOf(page.Items)
	})
	return sequences
}

// TestEventsThatAreAppendedWhileListedComeOnce: pages go on from the place of the
// last event, whether or not it is still in the list. Those of the last events end
// where the first page did.
func TestEventsThatAreAppendedWhileListedComeOnce(t *testing.T) {
	r := wakingRig(t)
	lists := map[string]func(View, registry.PageRequest) (registry.Page[registry.ProcessEvent], error){
		"[2 3] [4 5 6 7]": func(v View, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return v.EventsAfter("p", 1, page)
		},
		"[2 3] [4 5 6]": func(v View, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return v.RecentEvents("p", 5, page)
		},
		"[2 3] [6 7]": func(v View, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return v.WakeEventsAfter("p", 0, page)
		},
	}
	tokens, got := map[string]string{}, map[string]string{}
	read := func(request func(pages string) registry.PageRequest) {
		r.m.Read(func(v View) {
			for pages, list := range lists {
				page, err := list(v, request(pages))
				wantCode(t, "error", err, 0)
				tokens[pages], got[pages] = page.NextToken, got[pages]+" "+sequencesOf(page.Items)
			}
		})
	}
	read(func(string) registry.PageRequest { return registry.PageRequest{Size: 2} })
	r.must(&AckWake{"p", 3})
	r.must(&AckWake{"p", 5})
	r.must(waking("p", "new", ""))
	read(func(pages string) registry.PageRequest { return registry.PageRequest{Token: tokens[pages]} })
	for pages := range lists {
		want(t, "pages", got[pages], " "+pages)
		want(t, "token after the last one", tokens[pages], "")
	}
}

// TestALongLogIsNotLookedThrough: a page ends after so many rows examined, and
// one wake at the end of a longer log is on the first.
func TestALongLogIsNotLookedThrough(t *testing.T) {
	r := newRig(t)
	r.fill(1, func(_ int, p *process) {
		for range registry.MaxPageExamined + 1 {
			p.log(registry.ProcessEvent{EventType: "note"})
		}
	})
	r.must(waking(rowID(0), "x", ""))
	want(t, "wakes", r.wakes(rowID(0)), fmt.Sprintf("[%d]", registry.MaxPageExamined+2))
}

func (r *rig) watch(w registry.EventWatch) (page registry.WatchedEvents, err error) {
	r.m.Read(func(v View) { page, err = v.WatchEvents(w) })
	return page, err
}

func TestWhatAWatchSees(t *testing.T) {
	r := newRig(t)
	r.register("q", registry.FencingOptional)
	life := r.register("p", registry.FencingOptional)
	r.must(note("p", `1`, ""))
	line := note("p", `2`, "")
	line.EventType = "line"
	r.must(line)
	r.must(note("p", `3`, ""))
	r.must(completion("p", success("4")))
	r.must(note("p", `5`, ""))
	behind := func(sequence uint64) registry.EventCursor { return registry.EventCursor{Sequence: sequence} }
	for name, c := range map[string]struct {
		watch registry.EventWatch
		want  string
	}{
		"all from the start":              {registry.EventWatch{}, "[1 2 3 4 5]"},
		"all of the life":                 {registry.EventWatch{After: registry.EventCursor{Life: life}}, "[1 2 3 4 5]"},
		"strictly behind the cursor":      {registry.EventWatch{After: registry.EventCursor{Life: life, Sequence: 3}}, "[4 5]"},
		"behind the last one":             {registry.EventWatch{After: behind(5)}, "[]"},
		"far behind the last one":         {registry.EventWatch{After: behind(^uint64(0))}, "[]"},
		"one type":                        {registry.EventWatch{EventType: "note"}, "[1 3 5]"},
		"one type behind the cursor":      {registry.EventWatch{EventType: "note", After: behind(1)}, "[3 5]"},
		"one type behind another's":       {registry.EventWatch{EventType: "note", After: behind(4)}, "[5]"},
		"one type far behind":             {registry.EventWatch{EventType: "note", After: behind(^uint64(0))}, "[]"},
		"a type that never occurred":      {registry.EventWatch{EventType: "other"}, "[]"},
		"the end":                         {registry.EventWatch{EndOnly: true}, "[4]"},
		"the end behind it":               {registry.EventWatch{EndOnly: true, After: behind(4)}, "[]"},
		"the end of one type":             {registry.EventWatch{EndOnly: true, EventType: registry.EventCompleted}, "[4]"},
		"the end, which is of another":    {registry.EventWatch{EndOnly: true, EventType: registry.EventFailed}, "[]"},
		"the end of what has not ended":   {registry.EventWatch{EndOnly: true, ProcessID: "q"}, "[]"},
		"a process without any event yet": {registry.EventWatch{ProcessID: "q"}, "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.watch.ProcessID == "" {
				c.watch.ProcessID = "p"
			}
			page, err := r.watch(c.watch)
			if err != nil || page.More || page.Life == 0 {
				t.Fatalf("%+v, %v", page, err)
			}
			want(t, "events", sequencesOf(page.Events), c.want)
		})
	}
}

func TestAReadOfAWatchEndsWherePromised(t *testing.T) {
	r := newRig(t)
	large := registry.JSON(`"` + strings.Repeat("x", registry.WatchPageBytes) + `"`)
	r.fill(2, func(i int, p *process) {
		for range []int{registry.WatchPageRows + 1, 3}[i] {
			p.log(registry.ProcessEvent{EventType: "note", Payload: []registry.JSON{nil, large}[i]})
		}
	})
	for _, c := range []struct {
		row, after uint64
		events     int
		more       bool
	}{{0, 0, registry.WatchPageRows, true}, {0, registry.WatchPageRows, 1, false}, {1, 0, 1, true}, {1, 1, 1, true}, {1, 2, 1, false}} {
		page, err := r.watch(registry.EventWatch{ProcessID: rowID(int(c.row)), After: registry.EventCursor{Sequence: c.after}})
		if err != nil || len(page.Events) != c.events || page.More != c.more {
			t.Errorf("%+v: %d events, more %v, %v", c, len(page.Events), page.More, err)
		}
	}
}

// Covers G13.
func TestAWatchNeverGoesOnInAnotherLife(t *testing.T) {
	r := newRig(t)
	life := r.register("p", registry.FencingOptional)
	watch := registry.EventWatch{ProcessID: "p", After: registry.EventCursor{Life: life}}
	r.must(completion("p", success("1")))
	r.must(&PruneTerminalProcesses{CutoffMs: ^uint64(0)})
	_, err := r.watch(watch)
	wantCode(t, "after the prune", err, registry.CodeLifeEnded)
	_, err = r.watch(registry.EventWatch{ProcessID: "p"})
	wantCode(t, "of any life after the prune", err, registry.CodeNotFound)
	next := r.register("p", registry.FencingOptional)
	_, err = r.watch(watch)
	wantCode(t, "in the next life", err, registry.CodeLifeEnded)
	page, err := r.watch(registry.EventWatch{ProcessID: "p"})
	wantCode(t, "of the life that there is", err, 0)
	want(t, "the life", page.Life, next)
}
