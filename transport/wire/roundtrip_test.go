package wire

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// trip is one registry type with its way over the wire.
type trip struct {
	registryType reflect.Type
	make         func(wiretest.Filler) any
	encode       func(any) proto.Message
	decode       func(proto.Message) (any, error)
	empty        proto.Message
}

// newTrip names the two conversions of a type.
func newTrip[G any, P any, M interface {
	*P
	proto.Message
}](name string, encode func(*G) M, read func(*decoder, *P) G) trip {
	return trip{
		registryType: reflect.TypeFor[G](),
		make:         func(f wiretest.Filler) any { return wiretest.Make[G](f) },
		encode:       func(value any) proto.Message { return encode(new(value.(G))) },
		decode: func(m proto.Message) (any, error) {
			value, err := decode((*P)(m.(M)), name, read)
			return value, err
		},
		empty: M(new(P)),
	}
}

// cross sends a message through its bytes.
func cross(t interface{ Fatalf(string, ...any) }, m proto.Message) proto.Message {
	bytes, err := proto.Marshal(m)
	if err != nil {
		t.Fatalf("marshal %T: %v", m, err)
	}
	arrived := m.ProtoReflect().New().Interface()
	if err := proto.Unmarshal(bytes, arrived); err != nil {
		t.Fatalf("unmarshal %T: %v", m, err)
	}
	return arrived
}

func (trip trip) check(t interface{ Fatalf(string, ...any) }, value any) {
	arrived, err := trip.decode(cross(t, trip.encode(value)))
	if err != nil {
		t.Fatalf("decode %v: %v", trip.registryType, err)
	}
	if !reflect.DeepEqual(arrived, value) {
		t.Fatalf("%v changed on the wire\nsent    %+v\narrived %+v", trip.registryType, value, arrived)
	}
}

func TestEveryFieldSurvivesTheWire(t *testing.T) {
	for _, trip := range trips {
		t.Run(trip.registryType.Name(), func(t *testing.T) {
			// Several seeds, so that every leaf has more than one value.
			for seed := range uint64(16) {
				next := seed
				trip.check(t, trip.make(wiretest.Filler{
					Absent: func() bool { return false },
					Next:   func() uint64 { next++; return next },
				}))
			}
		})
	}
}

func TestZeroValuesSurviveTheWire(t *testing.T) {
	for _, trip := range trips {
		trip.check(t, trip.make(wiretest.Filler{Absent: func() bool { return true }, Next: func() uint64 { return 0 }}))
	}
}

func TestAnyMixOfFieldsSurvivesTheWire(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		trip := trips[rapid.IntRange(0, len(trips)-1).Draw(t, "type")]
		trip.check(t, trip.make(wiretest.Filler{
			Absent: func() bool { return rapid.Bool().Draw(t, "absent") },
			Next:   func() uint64 { return rapid.Uint64().Draw(t, "number") },
		}))
	})
}

func TestPagesKeepOrderAndToken(t *testing.T) {
	for _, page := range []registry.Page[registry.ProcessRecord]{
		{},
		{Items: []registry.ProcessRecord{wiretest.Full[registry.ProcessRecord](1), wiretest.Full[registry.ProcessRecord](500)}, NextToken: "next"},
	} {
		arrived, err := ListProcessesResult(ListProcessesResponse(page))
		if err != nil || !reflect.DeepEqual(arrived, page) {
			t.Errorf("got %+v, %v, want %+v", arrived, err, page)
		}
	}
}

func TestAbsentIsNotPresent(t *testing.T) {
	if id, fence, err := ClearProcessWaitArguments(ClearProcessWaitRequest("p", nil)); id != "p" || fence != nil || err != nil {
		t.Errorf("no fence became %v, %v", fence, err)
	}
	lease := wiretest.Full[registry.ProcessLease](1)
	for _, sent := range []*registry.ProcessLease{nil, &lease} {
		if arrived, err := GetProcessLeaseResult(GetProcessLeaseResponse(sent)); err != nil || !reflect.DeepEqual(arrived, sent) {
			t.Errorf("%v became %v, %v", sent, arrived, err)
		}
	}
}
