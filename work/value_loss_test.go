package work

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"log"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// money has its JSON methods on the pointer.
type money struct{ cents int }

func (m *money) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{"cents": m.cents})
}

func (m *money) UnmarshalJSON(text []byte) error {
	var fields map[string]int
	err := json.Unmarshal(text, &fields)
	m.cents = fields["cents"]
	return err
}

type (
	invoice  struct{ Total money }
	optional struct{ value *int }
	metadata struct{ values map[any]any }
	// namedAmount has the JSON of its name if it is encoded by value, and otherwise that of its number.
	namedAmount struct {
		big.Int
		Name string
	}
)

// These types embed a MarshalJSON, but have their own, and no UnmarshalJSON.
type (
	numberedTime struct {
		time.Time
		Number int
	}
	nullTime struct {
		time.Time
		Valid bool
	}
	formattedTime struct {
		time.Time
		layout string
	}
)

func (n numberedTime) MarshalJSON() ([]byte, error) {
	return json.Marshal(n.Time.AddDate(0, 0, n.Number))
}

func (n nullTime) MarshalJSON() ([]byte, error) {
	if !n.Valid {
		return []byte("null"), nil
	}
	return n.Time.MarshalJSON()
}

func (f formattedTime) MarshalJSON() ([]byte, error) { return json.Marshal(f.Format(f.layout)) }

// sample reads a float from a string, which may be NaN.
type sample float64

func (s *sample) UnmarshalText(text []byte) error {
	f, err := strconv.ParseFloat(string(text), 64)
	*s = sample(f)
	return err
}

func TestGeneratedIn_IgnoresNaN(t *testing.T) {
	if found := valuecheck.GeneratedIn(reflect.TypeFor[[]*sample](), registry.JSON(`["NaN"]`)); found != nil {
		t.Errorf("got %+v, want no generated part", found)
	}
}

func TestLoss_InResultOfStep(t *testing.T) {
	wantOutcome(t, finishedJob(t, true, stepReturning(map[string]*money{"a": {5}})), "", "")
	wantOutcome(t, finishedJob(t, true, stepReturning([]any{&money{5}, []money{{5}}, money{}})), "", "")
	wantOutcome(t, finishedJob(t, true, stepReturning(metadata{map[any]any{1: 2}})), "", "")
	for at, handler := range map[string]func(context.Context, *Run, any) (any, error){
		"result[…].cents":       stepReturning(map[string]money{"a": {5}}),
		"result[…].abs":         stepReturning(map[string]any{"a": *big.NewInt(5)}),
		"result[0].Total.cents": stepReturning([]any{invoice{money{5}}}),
		"result[0].Int.abs":     stepReturning([]any{namedAmount{*big.NewInt(5), "fee"}}),
		"result.value":          stepReturning(optional{new(7)}),
	} {
		wantOutcome(t, finishedJob(t, true, handler), FailureOutput, "")
		wantOutcome(t, finishedJob(t, false, handler), "", at)
	}
}

func TestLossOf(t *testing.T) {
	type day time.Time
	type tree struct {
		Parent   *tree `json:"-"`
		Children []*tree
		Data     any
	}
	root := &tree{}
	root.Children = []*tree{{Parent: root, Data: 1}}
	empty := new(emptypb.Empty)
	proto.Size(empty) // which fills its unexported fields
	for _, test := range []struct {
		value any
		at    string
	}{
		{value: nil},
		{value: root},
		{value: empty},
		{value: &invoice{money{5}}},
		{value: []invoice{{money{5}}}},
		{value: invoice{}},
		{value: namedAmount{Name: "fee"}},
		{value: namedBuyer{buyer{"1", "b"}, "secret", 1}},
		{value: struct{ *invoice }{}},
		{value: struct{ time.Time }{time.Now()}},
		{value: map[string]any{"a": []any{nil, time.Now(), big.NewInt(5), cents(5), sql.NullInt64{}, struct{}{}, []byte("a")}}},
		{value: metadata{map[any]any{1: 2}}},
		{value: numberedTime{time.Now(), 1}},
		{value: nullTime{time.Now(), true}},
		{value: formattedTime{time.Now(), time.RFC3339}},
		{value: invoice{money{5}}, at: "input.Total.cents"},
		{value: struct{ invoice }{invoice{money{5}}}, at: "input.Total.cents"},
		{value: struct{ big.Int }{*big.NewInt(5)}, at: "input.Int"},
		{value: namedAmount{*big.NewInt(5), "fee"}, at: "input.Int.abs"},
		{value: namedAmount{Int: *big.NewInt(5)}, at: "input.Int.abs"},
		{value: &map[string]money{"a": {5}}, at: "input[…].cents"},
		{value: []any{day(time.Now())}, at: "input[0].wall"},
		{value: optional{new(7)}, at: "input.value"},
		{value: &timedNote{time.Now(), "text"}, at: "input.Text"},
		{value: deal{buyer{"1", "b"}, seller{"2"}}, at: "input.buyer.ID"},
	} {
		lost := valuecheck.LossOf("input", test.value)
		if (lost != nil) != (test.at != "") || lost != nil && (!strings.HasPrefix(lost.What, test.at+" ") || lost.Doubtful) {
			t.Errorf("%#v: got %+v, want a loss at %q", test.value, lost, test.at)
		}
	}
}

func TestLoss_InResultOfHandlerFailsOnlyAStrictJob(t *testing.T) {
	for at, value := range map[string]any{"result.Total.cents": invoice{money{5}}, "result is not valid UTF-8": "\xff"} {
		handler := func(context.Context, *Run, any) (any, error) { return value, nil }
		wantOutcome(t, finishedJob(t, true, handler), FailureOutput, "")
		wantOutcome(t, finishedJob(t, false, handler), "", at)
	}
}

func TestLoss_InInputOfChildFailsOnlyAStrictJob(t *testing.T) {
	handler := func(ctx context.Context, run *Run, _ any) (any, error) {
		Spawn[any](ctx, run, "bill", "bill", invoice{money{5}}, Detached())
		return Do(ctx, run, "next", func(context.Context) (int, error) { return 1, nil })
	}
	wantOutcome(t, finishedJob(t, true, handler), FailureInvalidStep, "")
	wantOutcome(t, finishedJob(t, false, handler), "", "input.Total.cents")
}

func TestLoss_InArgumentIsLoggedOnce(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	loggedLosses.Clear()
	r, value := inMemory(), invoice{money{5}}
	for range 2 {
		job, err := Submit(t.Context(), r, "bill", value)
		if err == nil {
			err = Signal(t.Context(), r, job.ID, "paid", value)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, at := range []string{"input.Total.cents", "value.Total.cents"} {
		if n := strings.Count(logged.String(), at); n != 1 {
			t.Errorf("%s is logged %d times, want once: %s", at, n, &logged)
		}
	}
}
