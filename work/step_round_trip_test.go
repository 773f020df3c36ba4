package work

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"math/big"
	"net"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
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

type optOut struct {
	Notify bool `json:",omitempty"`
}

func (o *optOut) UnmarshalJSON(text []byte) error {
	type plain optOut
	o.Notify = true
	return json.Unmarshal(text, (*plain)(o))
}

// throughFloat rounds a long integer.
type throughFloat int64

func (n *throughFloat) UnmarshalJSON(text []byte) error {
	var f float64
	err := json.Unmarshal(text, &f)
	*n = throughFloat(f)
	return err
}

// nullable tells null from an absent field, but writes both as null.
type nullable struct{ Present bool }

func (nullable) MarshalJSON() ([]byte, error) { return []byte("null"), nil }

func (n *nullable) UnmarshalJSON([]byte) error {
	n.Present = true
	return nil
}

// numbered gets an ID when it is decoded.
type numbered struct{ ID string }

func (n *numbered) UnmarshalJSON([]byte) error {
	n.ID = rand.Text()
	return nil
}

type cached struct {
	Name  string
	once  sync.Once
	cache map[string]int
}

// login omits an exported field.
type login struct{ User, Password string }

func (l login) MarshalJSON() ([]byte, error) { return json.Marshal(map[string]string{"User": l.User}) }

type (
	stringSet struct{ members map[string]bool }
	quote     struct {
		Item  string
		cents *int
	}
)

const longID = 616581622363398142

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
	newYork, err := time.LoadLocation("America/New_York")
	if err != nil {
		t.Fatal(err)
	}
	warm := &cached{Name: "a"}
	warm.once.Do(func() { warm.cache = map[string]int{"a": 1} })
	message := timestamppb.Now()
	proto.Size(message) // which fills its unexported fields
	fields, _ := structpb.NewStruct(map[string]any{"a": []any{1, "b", nil}})
	precise, _, _ := big.ParseFloat("12345678901234567890123.45", 10, 200, big.ToNearestEven)
	type day time.Time
	for _, test := range []struct {
		value any
		// at is the place of the change, if there is one.
		at       string
		doubtful bool
	}{
		{value: "a genuine \ufffd, and the text \\ufffd"},
		{value: time.Now()},
		{value: []net.IP{{10, 0, 0, 1}}},
		{value: big.NewInt(7)},
		{value: manyInts},
		{value: namedBuyer{buyer{"1", "b"}, "secret", 0}},
		{value: warm},
		{value: message},
		{value: fields},
		{value: big.NewFloat(0.1)},
		{value: []sql.NullTime{{}, {Time: time.Now().UTC(), Valid: true}}},
		{value: struct{ Raw json.RawMessage }{}},
		{value: map[time.Time]netip.Addr{time.Now(): netip.IPv6Loopback()}},
		{value: map[string]any{"a": []any{longID, 1.0, nil, time.Now(), manyInts, message, warm, writeOnly{5}, buyer{"1", "b"}}}},
		{value: namedBuyer{hidden: 1}, at: "result.hidden is unexported"},
		{value: stringSet{map[string]bool{"a": true}}, at: "result.members"},
		{value: quote{"tea", new(250)}, at: "result.cents"},
		{value: login{"ann", "secret"}, at: "result.Password"},
		{value: time.Now().In(newYork), at: "result keeps only the offset", doubtful: true},
		{value: withDefaults{}, at: "result.Port", doubtful: true},
		{value: []nullable{{}}, at: "result[0].Present", doubtful: true},
		{value: optOut{}, at: "result.Notify"},
		{value: throughFloat(longID), at: "result"},
		{value: withDefaults{Extra: map[string]any{"id": longID}}, at: "result.Extra"},
		{value: precise, at: "result"},
		{value: day(time.Now()), at: "result.wall"},
		{value: &url.URL{User: url.User("a")}, at: "result.User.username"},
		{value: []any{timedNote{time.Now(), "text"}}, at: "result[0].Text"},
		{value: struct{ Any any }{cents(5)}},
		{value: (*deal)(nil)},
		{value: panicsInDecoding{}},
		{value: withDefaults{Port: 1, Extra: map[string]any{"price": json.Number("10.50")}}},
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
		{value: struct{ Prices []cents }{[]cents{500}}, at: "result.Prices[0]"},
	} {
		text, err := journal.Marshal(test.value)
		if err != nil {
			t.Fatal(err)
		}
		altered := valuecheck.AlterationOf("result", test.value, reflect.TypeOf(test.value), text)
		if (altered != nil) != (test.at != "") || altered != nil && (!strings.HasPrefix(altered.What, test.at) || altered.Doubtful != test.doubtful) {
			t.Errorf("%#v: got %+v, want a change at %q, doubtful: %t", test.value, altered, test.at, test.doubtful)
		}
	}
}

// finishedJob runs one job to its end.
func finishedJob(t *testing.T, strict bool, handler func(context.Context, *Run, any) (any, error)) registry.ProcessRecord {
	return finishedJobIn(t, func() Registry { return memory.New() }, strict, handler)
}

func finishedJobIn(t *testing.T, newRegistry func() Registry, strict bool, handler func(context.Context, *Run, any) (any, error)) registry.ProcessRecord {
	return finishedJobWith(t, newRegistry, strict, nil, handler)
}

func finishedJobWith[In any](t *testing.T, newRegistry func() Registry, strict bool, input any, handler func(context.Context, *Run, In) (any, error)) (job registry.ProcessRecord) {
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
		_, err := Submit(ctx, r, "job", input, ID("j"), Attempts(3))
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

// wantRejection checks that a handler fails with or without a version, and that the message has a part.
func wantRejection(t *testing.T, handler func(context.Context, *Run, any) (any, error), code, part string) {
	t.Helper()
	for _, strict := range []bool{false, true} {
		job := finishedJob(t, strict, handler)
		wantOutcome(t, job, code, "")
		if message := job.Status.AwaitOutput.Message; !strings.Contains(message, part) {
			t.Errorf("%q lacks %q", message, part)
		}
	}
}

func TestRoundTrip_ThatLosesDataFailsEveryJob(t *testing.T) {
	wantRejection(t, stepReturning(timedNote{Text: "text"}), FailureOutput, "result.Text")
	wantRejection(t, stepReturning(namedBuyer{hidden: 500}), FailureOutput, "result.hidden is unexported")
	wantRejection(t, stepReturning(cents(500)), FailureOutput, "decodes to another value")
	wantRejection(t, stepReturning(math.NaN()), FailureOutput, "NaN")
	wantOutcome(t, finishedJob(t, true, stepReturning[any](cents(500))), "", "")
}

func TestRoundTrip_ThatMayBeIntendedIsOnlyAWarning(t *testing.T) {
	wantOutcome(t, finishedJob(t, true, stepReturning(withDefaults{})), "", "result.Port")
}

func TestRoundTrip_ThatDoesNotDecodeIsNoChangeOfCode(t *testing.T) {
	wantOutcome(t, finishedJob(t, true, stepReturning(struct{ Err error }{errors.New("no")})), FailureOutput, "")
}

func inMemory() Registry { return memory.New() }

func wantInputRejected(t *testing.T, job registry.ProcessRecord, part string) {
	t.Helper()
	if output := job.Status.AwaitOutput; output.Kind != registry.OutputFailure || !strings.Contains(output.Message, part) {
		t.Errorf("the job has %+v, want a failure with %q", output, part)
	}
}

func ignoringInput[In any](context.Context, *Run, In) (any, error) { return nil, nil }

func TestDecodeInput_RenamedField(t *testing.T) {
	type order struct{ Quantity int }
	type webhook struct {
		Quantity int `json:",omitzero"`
		Note     *string
	}
	old := map[string]int{"count": 12}
	for _, strict := range []bool{false, true} {
		job := finishedJobWith(t, inMemory, strict, old, ignoringInput[order])
		wantInputRejected(t, job, `the field "count", which its type lacks, and lacks the field "Quantity"`)
		wantInputRejected(t, job, "tag it omitzero")
	}
	wantOutcome(t, finishedJobWith(t, inMemory, true, old, ignoringInput[webhook]), "", "")
	wantOutcome(t, finishedJobWith(t, inMemory, true, struct{}{}, ignoringInput[order]), "", "")
	wantOutcome(t, finishedJobWith(t, inMemory, true, map[string]int{"count": 1, "quantity": 1}, ignoringInput[order]), "", "")
}

func TestDecodeInput_LongInteger(t *testing.T) {
	echo := func(_ context.Context, _ *Run, in map[string]any) (any, error) { return in["id"], nil }
	input := map[string]any{"id": longID}
	job := finishedJobWith(t, inMemory, true, input, echo)
	wantOutcome(t, job, "", "")
	if got := string(job.Status.AwaitOutput.Value); got != "616581622363398142" {
		t.Errorf("the handler got %s", got)
	}
	wantInputRejected(t, finishedJobWith(t, inMemory, false, input, echo), "rounded to a float64")
	wantOutcome(t, finishedJobWith(t, inMemory, false, map[string]any{"id": 0.1234567890123456}, echo), "", "")
}

func TestDecoding_ThatGeneratesAValue(t *testing.T) {
	ignore := func(context.Context, *Run, numbered) (any, error) { return nil, nil }
	wantOutcome(t, finishedJobWith(t, inMemory, true, nil, ignore), FailureOutput, "")
	wantOutcome(t, finishedJobWith(t, inMemory, false, nil, ignore), FailureOutput, "")

	handler := func(ctx context.Context, run *Run, _ any) (any, error) {
		if err := Signal(ctx, run.attempt.worker.registry, run.ID(), "go", struct{}{}); err != nil {
			return nil, err
		}
		return OnSignal[numbered](ctx, run, "go").Await(ctx)
	}
	wantRejection(t, handler, FailureOutput, "is different in each replay")
}

func TestDecoding_ThatHasCausedAWarningStillReplays(t *testing.T) {
	handler := func(ctx context.Context, run *Run, _ any) (any, error) {
		if a := &run.attempt; run.Attempt() == 1 { // as 0.7.0 did
			a.Journal.Lock()
			defer a.Journal.Unlock()
			err := a.ReadJournal(ctx, 1)
			a.Warn(rules.WarningValueChanged, `the value of "go" at .ID `+valuecheck.GeneratedProblem)
			return nil, cmp.Or(err, Snooze(time.Second))
		}
		if err := Signal(ctx, run.attempt.worker.registry, run.ID(), "go", struct{}{}); err != nil {
			return nil, err
		}
		return OnSignal[numbered](ctx, run, "go").Await(ctx)
	}
	wantOutcome(t, finishedJob(t, false, handler), "", "is different in each replay")
}
