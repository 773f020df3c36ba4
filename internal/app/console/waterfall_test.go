//go:build slow

package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestEntriesBecomeRowsAndBars(t *testing.T) {
	busy, seven := &journal.Error{Code: "busy"}, registry.JSON("7")
	// Each is {scopes key question name type state [{kind from to due}] child}, for an entry at 1000 ms.
	for want, entry := range map[string]journal.Entry{
		"{[a/b] c 0 c step completed [{run 700 1000 0}] }":                      {Kind: journal.KindResult, Path: "a%2Fb/c", TookMs: 300},
		"{[] old 0 old step completed [{run 1000 1000 0}] }":                    {Kind: journal.KindResult, Path: "old"},
		"{[] a 0 a step retrying [{failed 990 1000 0} {backoff 1000 0 1050}] }": {Kind: journal.KindRetry, Path: "a", N: 1, TookMs: 10, DelayMs: 50, Error: busy},
		"{[] a 0 a step waiting [{run 990 1000 0} {wait 1000 0 1050}] }":        {Kind: journal.KindRetry, Path: "a", N: 1, TookMs: 10, DelayMs: 50},
		"{[] a 0 a step failed [{failed 0 1000 0}] }":                           {Kind: journal.KindFailure, Path: "a", TookMs: 5000, Error: busy},
		"{[] a 0 a step failed [] kid}":                                         {Kind: journal.KindFailure, Path: "a", Child: "kid", Error: busy},
		"{[] b 0 b step failed [] kid}":                                         {Kind: journal.KindFailure, Path: "b/work.await 2", Child: "kid", Error: busy},
		"{[] a 0 a child waiting [{wait 1000 0 0}] kid}":                        {Kind: journal.KindSpawn, Path: "a", Child: "kid"},
		"{[] a 0 a timer waiting [{wait 1000 0 1050}] }":                        {Kind: journal.KindTimer, Path: "a", DelayMs: 50},
		"{[] a 7 a question waiting [{wait 1000 0 0}] }":                        {Kind: journal.KindQuestion, Path: "a", N: 1, Value: seven},
		"{[]  7 question 7 question completed [] }":                             *journal.Closing(7, seven, 1),
		"{[]  7 question 7 question failed [] }":                                *journal.Closing(7, nil, 1),
		"{[]  7 a question waiting [{wait 1000 0 0}] }":                         {Kind: journal.KindCounted, Name: "work.question a", N: 1, Value: seven},
		"{[]  7 question 7 question  [] }":                                      {Kind: journal.KindCounted, Name: "work.asked 7", N: 1, Value: seven},
		"{[]  0 sleep sleep waiting [{wait 1000 0 7}] }":                        {Kind: journal.KindCounted, Name: journal.SleepStep, N: 1, Value: seven},
		"{[]  0 a #2 step completed [{run 1000 1000 0}] }":                      {Kind: journal.KindCounted, Name: "a", N: 2, Value: seven},
		"{[a] b 0 b step  [] }":                                                 *journal.Release("a/b", 1, journal.Settlement{Usage: journal.Units{"tokens": 1}}),
		"{[]  0 go signal completed [] }":                                       {Kind: journal.KindSignal, Name: "go"},
	} {
		event := eventOf(t, entry)
		if got := fmt.Sprint(*describeEvent(event, journal.Parse(event), false).Row); got != want {
			t.Errorf("%s:\n got %s\nwant %s", event.Payload, got, want)
		}
	}
}

func TestLongTextsAreCutUntilTheWholeIsAskedFor(t *testing.T) {
	long := strings.Repeat("é", 2000)
	for name, entry := range map[string]journal.Entry{
		"traceback":         {Kind: journal.KindFailure, Path: "a", Error: &journal.Error{}, Details: &journal.Details{Traceback: long}},
		"handler traceback": {Kind: journal.KindTraceback, Error: &journal.Error{}, Details: &journal.Details{Traceback: long}},
		"message":           {Kind: journal.KindRetry, Path: "a", N: 1, Error: &journal.Error{Message: long}},
		"arguments":         {Kind: journal.KindResult, Path: "a", Details: &journal.Details{Arguments: long}},
		"title":             {Kind: journal.KindQuestion, Path: "a", N: 1, Prompt: &journal.Prompt{Title: long}},
		"payload":           {Kind: journal.KindQuestion, Path: "a", N: 1, Prompt: &journal.Prompt{Payload: registry.JSON(`"` + long + `"`)}},
	} {
		event := eventOf(t, entry)
		for _, whole := range []bool{false, true} {
			shown := describeEvent(event, journal.Parse(event), whole)
			text, err := journal.Marshal(shown)
			if err != nil {
				t.Fatal(err)
			}
			if shown.Partial == whole || strings.Contains(string(text), long) != whole || !whole && len(text) > 1024 {
				t.Errorf("%s, whole is %t: %s", name, whole, text)
			}
		}
	}
}

// eventOf returns the event that stores an entry at 1000 ms.
func eventOf(t *testing.T, entry journal.Entry) *registry.ProcessEvent {
	t.Helper()
	request, err := entry.Request()
	if err != nil {
		t.Fatal(err)
	}
	event := &registry.ProcessEvent{EventType: request.EventType, Payload: request.Payload, OccurredAtMs: 1000}
	if request.Replay != nil {
		event.ReplayKey = request.Replay.Key
	}
	return event
}
