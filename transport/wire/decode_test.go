package wire

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// enumeration is one of registry's with its wire form.
type enumeration struct {
	word func(number uint8) registry.Word
	wire protoreflect.EnumDescriptor
	read func(number int32) error
}

func enumerationOf[G interface {
	~uint8
	registry.Word
}, P interface {
	~int32
	protoreflect.Enum
}]() enumeration {
	var zero P
	return enumeration{
		word: func(number uint8) registry.Word { return G(number) },
		wire: zero.Descriptor(),
		read: func(number int32) error {
			var d decoder
			word[G](&d, P(number), "a.field")
			return d.failure()
		},
	}
}

var enumerations = []enumeration{
	enumerationOf[registry.RecoveryDisposition, pb.RecoveryDisposition](), enumerationOf[registry.ProcessState, pb.ProcessState](),
	enumerationOf[registry.FencingMode, pb.FencingMode](),
	enumerationOf[registry.FailureClass, pb.FailureClass](), enumerationOf[registry.AbandonWriter, pb.AbandonWriter](),
	enumerationOf[registry.WaitKind, pb.WaitKind](), enumerationOf[registry.LivenessKind, pb.LivenessKind](),
	enumerationOf[registry.HolderVerdict, pb.HolderVerdict](), enumerationOf[registry.DurabilityTier, pb.DurabilityTier](),
	enumerationOf[registry.StatusFilter, pb.StatusFilter](), enumerationOf[registry.ChangeKind, pb.ChangeKind](),
}

func TestEnumNumbersAreThoseOfTheProtoFiles(t *testing.T) {
	for _, e := range enumerations {
		values := e.wire.Values()
		for number := 1; number < values.Len(); number++ {
			word, value := e.word(uint8(number)), values.ByNumber(protoreflect.EnumNumber(number))
			if value == nil || !strings.HasSuffix(string(value.Name()), "_"+strings.ToUpper(word.String())) {
				t.Errorf("%s: number %d is %q here and %v in the .proto file", e.wire.Name(), number, word, value)
			}
		}
		if e.word(uint8(values.Len())).Known() {
			t.Errorf("%s lacks the number %d in the .proto file", e.wire.Name(), values.Len())
		}
	}
}

func TestUnknownEnumValuesAreRefused(t *testing.T) {
	for _, e := range enumerations {
		for _, number := range []int32{-1, int32(e.wire.Values().Len()), 256, 257, 1 << 30} {
			if err := e.read(number); registry.CodeOf(err) != registry.CodeInvalidArgument {
				t.Errorf("%s: number %d: %v", e.wire.Name(), number, err)
			}
		}
	}
}

// TestEveryBrokenSpotIsRefusedByName breaks each enum in every message, and
// takes each sub-message away, wherever it lies.
func TestEveryBrokenSpotIsRefusedByName(t *testing.T) {
	for _, trip := range trips {
		t.Run(trip.registryType.Name(), func(t *testing.T) {
			full := func() proto.Message {
				next := uint64(1)
				return trip.encode(trip.make(wiretest.Filler{
					Absent: func() bool { return false },
					Next:   func() uint64 { next++; return next },
				}))
			}
			for i, total := 0, len(spots(full().ProtoReflect(), "")); i < total; i++ {
				m := full()
				spot := spots(m.ProtoReflect(), "")[i]
				spot.damage()
				_, err := trip.decode(cross(t, m))
				if err == nil && !spot.optional {
					t.Errorf("%s was taken without %s", trip.registryType.Name(), spot.path)
				}
				var e *registry.Error
				if err != nil && (!errors.As(err, &e) || e.Code != registry.CodeInvalidArgument || e.Fields.Field == "" || !strings.Contains(e.Message, e.Fields.Field)) {
					t.Errorf("%s without %s: %#v", trip.registryType.Name(), spot.path, err)
				}
			}
		})
	}
}

// spot is a place of a message that can be damaged.
type spot struct {
	path     string
	optional bool
	damage   func()
}

// mustBeThere are the sub-messages that have no meaning when they are missing.
var mustBeThere = map[protoreflect.FullName]bool{
	"holdfast.v1.ProcessRegistration.input":      true,
	"holdfast.v1.ProcessRecord.registration":     true,
	"holdfast.v1.ProcessRecord.status":           true,
	"holdfast.v1.WakeSpec.input":                 true,
	"holdfast.v1.TemplateField.selector":         true,
	"holdfast.v1.ProcessStarted.owner":           true,
	"holdfast.v1.ProcessLease.owner":             true,
	"holdfast.v1.EventTerminal.await_output":     true,
	"holdfast.v1.ProcessEventAppendResult.event": true,
	"holdfast.v1.ProcessHandleGrantEntry.grant":  true,
	"holdfast.v1.ProcessHandleGrantEntry.record": true,
}

func spots(m protoreflect.Message, path string) []spot {
	var found []spot
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		path := path + "." + string(field.Name())
		switch {
		case field.FullName() == "holdfast.v1.ErrorDetail.code": // a later version may add codes
			found = append(found, spot{path: path, damage: func() { m.Set(field, protoreflect.ValueOfEnum(-1)) }})
		case field.Enum() != nil:
			found = append(found, spot{path: path, damage: func() { m.Set(field, protoreflect.ValueOfEnum(9999)) }})
		case field.IsList() && field.Message() != nil:
			for i := range value.List().Len() {
				found = append(found, spots(value.List().Get(i).Message(), fmt.Sprintf("%s[%d]", path, i))...)
			}
		case field.Message() != nil:
			found = append(found, spot{path: path, optional: !mustBeThere[field.FullName()], damage: func() { m.Clear(field) }})
			found = append(found, spots(value.Message(), path)...)
		}
		return true
	})
	return found
}

func TestDefaultsOfWhatMayBeLeftOut(t *testing.T) {
	filter, page, err := ListProcessesArguments(&pb.ListProcessesRequest{})
	if err != nil || !reflect.DeepEqual(filter, registry.ProcessListFilter{}) || page != (registry.PageRequest{}) {
		t.Errorf("no filter and no page read as %+v, %+v, %v", filter, page, err)
	}
	_, _, descriptor, err := GrantHandleArguments(&pb.GrantHandleRequest{Scope: &pb.SessionScope{SessionId: "s"}})
	if err != nil || descriptor != (registry.ProcessHandleDescriptor{}) {
		t.Errorf("no descriptor reads as %+v, %v", descriptor, err)
	}
	var d decoder
	if key := d.dedupeKey(nil); key.Kind != registry.DedupeEventIdentity || d.problem != "" {
		t.Errorf("no dedupe key reads as %+v, %v", key, d)
	}
}

func TestReadLevels(t *testing.T) {
	for _, level := range []registry.ReadLevel{registry.Linearizable, registry.Stale} {
		if arrived, err := ReadLevelFromPB(ReadLevelToPB(level)); err != nil || arrived != level {
			t.Errorf("level %d arrives as %d, %v", level, arrived, err)
		}
	}
	if arrived, err := ReadLevelFromPB(pb.ReadLevel_READ_LEVEL_LINEARIZABLE); err != nil || arrived != registry.Linearizable {
		t.Errorf("the spelled out level reads as %d, %v", arrived, err)
	}
	_, err := ReadLevelFromPB(ReadLevelToPB(registry.ReadLevel(9)))
	var e *registry.Error
	if !errors.As(err, &e) || e.Fields.Field != "read_level" {
		t.Errorf("an unknown level gives %v", err)
	}
}

// FuzzDecode makes messages out of any bytes: conversion must not panic, and
// what it accepts must be the same after another trip.
func FuzzDecode(f *testing.F) {
	for i, trip := range trips {
		next := uint64(i)
		bytes, err := proto.Marshal(trip.encode(trip.make(wiretest.Filler{
			Absent: func() bool { return false },
			Next:   func() uint64 { next++; return next },
		})))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(byte(i), bytes)
		f.Add(byte(i), []byte{})
	}
	f.Fuzz(func(t *testing.T, which byte, bytes []byte) {
		trip := trips[int(which)%len(trips)]
		m := trip.empty.ProtoReflect().New().Interface()
		if proto.Unmarshal(bytes, m) != nil {
			return
		}
		value, err := trip.decode(m)
		if err != nil {
			return
		}
		trip.check(t, value)
	})
}
