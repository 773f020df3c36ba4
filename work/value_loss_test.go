package work

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"math/big"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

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
		wantRejection(t, handler, FailureOutput, at)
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
		{value: namedBuyer{buyer{"1", "b"}, "secret", 0}},
		{value: &cached{Name: "a", cache: map[string]int{"a": 1}}},
		{value: &struct {
			sync.Mutex
			Name  string
			dirty bool
		}{Name: "a", dirty: true}},
		{value: []proto.Message{timestamppb.Now(), structpb.NewStringValue("a"), &descriptorpb.FileOptions{GoPackage: new("a")}}},
		{value: url.URL{Host: "a"}},
		{value: namedBuyer{hidden: 1}, at: "input.hidden"},
		{value: struct{ namedBuyer }{namedBuyer{hidden: 1}}, at: "input.namedBuyer.hidden"},
		{value: []quote{{"tea", new(250)}}, at: "input[0].cents"},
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

func TestLoss_FailsTheJob(t *testing.T) {
	lossy := invoice{money{5}}
	for at, value := range map[string]any{"result.Total.cents": lossy, "result is not valid UTF-8": "\xff"} {
		wantRejection(t, func(context.Context, *Run, any) (any, error) { return value, nil }, FailureOutput, at)
	}
	wantRejection(t, func(_ context.Context, run *Run, _ any) (any, error) {
		return nil, run.Progress(lossy)
	}, FailureOutput, "progress.Total.cents")
	wantRejection(t, func(ctx context.Context, run *Run, _ any) (any, error) {
		Spawn[any](ctx, run, "bill", "bill", lossy, Detached())
		return Do(ctx, run, "next", func(context.Context) (int, error) { return 1, nil })
	}, FailureInvalidStep, "input.Total.cents")
	wantRejection(t, func(ctx context.Context, run *Run, _ any) (any, error) {
		send := func(context.Context, uint64) error { return nil }
		return QuestionWith[bool](ctx, run, "pay", time.Hour, Prompt{Payload: lossy, Send: send}).Await(ctx)
	}, FailureInvalidStep, "payload.Total.cents")
}

func TestLoss_InArgumentIsRejected(t *testing.T) {
	r, lossy := inMemory(), invoice{money{5}}
	_, submitErr := Submit(t.Context(), r, "bill", lossy)
	for at, err := range map[string]error{"input.Total.cents": submitErr, "value.Total.cents": Signal(t.Context(), r, "j", "paid", lossy)} {
		if !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), at) {
			t.Errorf("got %v, want an invalid argument at %s", err, at)
		}
	}
}

func TestAwait_RoundsNoInteger(t *testing.T) {
	output := success(map[string]int64{"id": longID})
	if result, err := resultOf[map[string]any]("j", output); err == nil || !strings.Contains(err.Error(), "declare its type") {
		t.Errorf("got %v and the error %v", result, err)
	}
	if result, err := resultOf[map[string]int64]("j", output); err != nil || result["id"] != longID {
		t.Errorf("got %v and the error %v", result, err)
	}
}
