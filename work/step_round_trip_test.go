package work

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// cents reads euros and writes cents.
type cents int

func (c *cents) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*int)(c))
	*c *= 100
	return err
}

// writeOnly cannot read what it writes.
type writeOnly struct{ Total int }

func (w writeOnly) MarshalJSON() ([]byte, error) { return json.Marshal(map[string]int{"sum": w.Total}) }

type intSet map[int]bool

func (s intSet) MarshalJSON() ([]byte, error) { return json.Marshal(slices.Collect(maps.Keys(s))) }

func (s *intSet) UnmarshalJSON(text []byte) error {
	var members []int
	err := json.Unmarshal(text, &members)
	*s = make(intSet)
	for _, member := range members {
		(*s)[member] = true
	}
	return err
}

// withDefaults fills in and limits its port, and writes a field that it does not have.
type withDefaults struct {
	Port  int
	Extra map[string]any
}

func (w withDefaults) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"Port": w.Port, "Extra": w.Extra, "Valid": w.Port > 0})
}

func (w *withDefaults) UnmarshalJSON(text []byte) error {
	type plain withDefaults
	err := json.Unmarshal(text, (*plain)(w))
	w.Port = min(65_535, cmp.Or(w.Port, 443))
	return err
}

type panicsInDecoding struct{}

func (*panicsInDecoding) UnmarshalJSON([]byte) error { panic("no") }

type (
	buyer  struct{ ID, Name string }
	seller struct{ ID string }
	other  struct{ Since time.Time }
	deal   struct {
		buyer
		seller
	}
	timedNote struct {
		time.Time
		Text string
	}
	namedBuyer struct {
		buyer
		Secret string `json:"-"`
		hidden int
	}
)

func TestRoundTrip_OfResults(t *testing.T) {
	manyInts := make(intSet)
	for i := range 50 {
		manyInts[i+1] = true
	}
	for _, test := range []struct {
		value any
		// at is the place of the change, if there is one.
		at    string
		wrong bool
	}{
		{value: "a genuine \ufffd, and the text \\ufffd"},
		{value: time.Now()},
		{value: []net.IP{{10, 0, 0, 1}}},
		{value: big.NewInt(7)},
		{value: manyInts},
		{value: namedBuyer{buyer{"1", "b"}, "secret", 1}},
		{value: struct{ Any any }{cents(5)}},
		{value: (*deal)(nil)},
		{value: panicsInDecoding{}},
		{value: withDefaults{Extra: map[string]any{"price": json.Number("10.50")}}},
		{value: struct {
			buyer
			Name string
		}{buyer{"1", "hidden on purpose"}, ""}},
		{value: withDefaults{Port: 70_000}, at: "result.Port"},
		{value: struct {
			timedNote
			other
		}{other: other{time.Now()}}, at: "result.other.Since"},
		{value: map[string][]string{"k": {"\xff"}}, at: "result"},
		{value: []deal{{buyer{"1", "b"}, seller{"2"}}}, at: "result[0].buyer.ID"},
		{value: map[int]*timedNote{1: {time.Now(), "text"}}, at: "result[…].Text"},
		{value: writeOnly{5}, at: "result"},
		{value: struct{ Prices []cents }{[]cents{500}}, at: "result.Prices[0]", wrong: true},
	} {
		text, err := journal.Marshal(test.value)
		if err != nil {
			t.Fatal(err)
		}
		altered := alterationOf("result", test.value, reflect.TypeOf(test.value), text)
		if (altered != nil) != (test.at != "") || altered != nil && (!strings.HasPrefix(altered.what, test.at) || altered.wrong != test.wrong) {
			t.Errorf("%#v: got %+v, want a change at %q, wrong: %t", test.value, altered, test.at, test.wrong)
		}
	}
}

// finishedJob runs one job to its end.
func finishedJob(t *testing.T, strict bool, handler func(context.Context, *Run, any) (any, error)) registry.ProcessRecord {
	return finishedJobIn(t, func() Registry { return memory.New() }, strict, handler)
}

func finishedJobIn(t *testing.T, newRegistry func() Registry, strict bool, handler func(context.Context, *Run, any) (any, error)) (job registry.ProcessRecord) {
	synctest.Test(t, func(t *testing.T) {
		r := newRegistry()
		w := NewWorker(r, WithLogger(testLogger(t)))
		if strict {
			HandleWith(w, "job", handler, HandlerVersion(1))
		} else {
			Handle(w, "job", handler)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := Submit(ctx, r, "job", nil, ID("j"))
		if err == nil {
			err = w.Run(ctx)
		}
		if err == nil {
			job, err = r.GetProcess(t.Context(), "j")
		}
		if err != nil || !job.Status.State.Terminal() {
			t.Fatalf("the job is %s, error %v", job.Status.State, err)
		}
	})
	return job
}

func stepReturning[T any](value T) func(context.Context, *Run, any) (any, error) {
	return func(ctx context.Context, run *Run, _ any) (any, error) {
		return Do(ctx, run, "make", func(context.Context) (T, error) { return value, nil })
	}
}

func wantOutcome(t *testing.T, job registry.ProcessRecord, code, warning string) {
	t.Helper()
	warnings := strings.Join(job.Runs.Warnings, "\n")
	if output := job.Status.AwaitOutput; output.Code != code || !strings.Contains(warnings, warning) || warning == "" && warnings != "" {
		t.Errorf("the job has %+v and the warnings %q, want the code %q and %q", output, warnings, code, warning)
	}
}

func TestRoundTrip_ThatLosesAFieldFailsOnlyAStrictJob(t *testing.T) {
	lossy := stepReturning(timedNote{Text: "text"})
	wantOutcome(t, finishedJob(t, true, lossy), FailureOutput, "")
	wantOutcome(t, finishedJob(t, false, lossy), "", `step "make" changes when it is stored: result.Text`)
}

func TestRoundTrip_ThatGivesAWrongValueFailsEveryJob(t *testing.T) {
	wantOutcome(t, finishedJob(t, false, stepReturning(cents(500))), FailureOutput, "")
	wantOutcome(t, finishedJob(t, true, stepReturning[any](cents(500))), "", "")
}
