package footprint

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func measure(t testing.TB, m proto.Message) (int, *registry.Error) {
	encoded, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return Of(m.ProtoReflect().Descriptor(), encoded)
}

// selector returns a template with width fields, whose first nests until there are depth levels.
func selector(depth, width int) *pb.Selector {
	if depth == 1 {
		return &pb.Selector{Kind: &pb.Selector_Payload_{Payload: new(pb.Selector_Payload)}}
	}
	fields := slices.Repeat([]*pb.TemplateField{{Name: "a", Selector: selector(1, 0)}}, width)
	fields[0] = &pb.TemplateField{Name: "a", Selector: selector(depth-1, 1)}
	return &pb.Selector{Kind: &pb.Selector_Template_{Template: &pb.Selector_Template{Fields: fields}}}
}

func registering(s *pb.Selector, types, times int) *pb.BatchRequest {
	declared := &pb.ProcessEventType{Semantics: &pb.EventSemanticsSpec{Wake: &pb.WakeSpec{Input: s}}}
	request := &pb.RegisterProcessRequest{Registration: &pb.ProcessRegistration{EventTypes: slices.Repeat([]*pb.ProcessEventType{declared}, types)}}
	return &pb.BatchRequest{Operations: slices.Repeat([]*pb.BatchOperation{{Operation: &pb.BatchOperation_RegisterProcess{RegisterProcess: request}}}, times)}
}

func TestOf_LargestValidRequests(t *testing.T) {
	waits := &pb.JobAdvance{Waits: slices.Repeat([]*pb.JobWait{{Path: "a"}}, rules.MaxWaits)}
	lastWaits := &pb.JobAdvance{Waits: waits.Waits[:19_500]}
	for name, request := range map[string]proto.Message{
		"waits":            &pb.AdvanceJobsRequest{Attempts: append(slices.Repeat([]*pb.JobAdvance{waits}, 16), lastWaits)},
		"selectors":        registering(selector(2, registry.MaxSelectorsPerEventType-1), registry.MaxEventTypes, 8),
		"deepest selector": registering(selector(registry.MaxSelectorDepth, 1), 1, 1),
		"strings":          &pb.FinishJobsRequest{Attempts: []*pb.JobFinish{{Unreached: make([]string, registry.MaxRequestBytes/2)}}},
		"watch credits":    &pb.WatchEventsRequest{Credit: slices.Repeat([]*pb.WatchCredit{{Id: 1, Pages: 1}}, 200_000)},
	} {
		if _, refused := measure(t, request); refused != nil {
			t.Errorf("%s: %v", name, refused)
		}
	}
}

// A caller that waits for its job holds its charge, which must leave room for the job's worker.
func TestOf_JSONCountsByItsLength(t *testing.T) {
	value := bytes.Repeat([]byte(`{"a":1},`), 100_000)
	if size, _ := measure(t, &pb.SignalJobRequest{Value: value}); size > len(value)+1024 {
		t.Errorf("%d bytes are measured as %d", len(value), size)
	}
}

func TestOf_Rejections(t *testing.T) {
	empty := &pb.JobAdvance{Waits: make([]*pb.JobWait, rules.MaxWaits)}
	for _, test := range []struct {
		request proto.Message
		code    registry.Code
		field   string
	}{
		{&pb.SubmitJobsRequest{Jobs: make([]*pb.JobSpec, 690_000)}, registry.CodeTooLarge, "jobs"},
		{&pb.SubmitJobsRequest{Jobs: []*pb.JobSpec{{Labels: make([]*pb.Label, longList+1)}}}, registry.CodeInvalidArgument, "labels"},
		{&pb.AdvanceJobsRequest{Attempts: slices.Repeat([]*pb.JobAdvance{empty}, 40)}, registry.CodeTooLarge, "request"},
		{registering(selector(100, 1), 1, 1), registry.CodeTooLarge, "request"},
	} {
		if _, refused := measure(t, test.request); refused == nil || refused.Code != test.code || refused.Fields.Field != test.field {
			t.Errorf("got %v, want %s for %s", refused, test.code, test.field)
		}
	}
	const group = 1<<3 | 3
	if _, refused := Of(wire.CallNamed["GetJob"].Request.Descriptor(), bytes.Repeat([]byte{group}, 8000)); refused == nil {
		t.Error("nested groups are left to the decoder")
	}
}

// TestListLimits fails if a request gets a list that has neither a limit nor an exception.
func TestListLimits(t *testing.T) {
	unlimited := []protoreflect.FullName{
		"holdfast.v1.FormClusterRequest.leave_out", "holdfast.v1.JobFailure.causes", "holdfast.v1.JobFinish.unreached",
		"holdfast.v1.JobWait.members", "holdfast.v1.JobWorkflowEnd.discard", "holdfast.v1.TransferHandleGrantsRequest.process_ids",
		"holdfast.v1.WatchEventsRequest.add", "holdfast.v1.WatchEventsRequest.credit", "holdfast.v1.WatchEventsRequest.remove",
	}
	known := make(map[protoreflect.FullName]*shape)
	for _, call := range wire.Calls {
		newShape(call.Request.Descriptor(), known)
	}
	for name, s := range known {
		if len(s.lists) > maxLists {
			t.Errorf("%s has %d lists: raise maxLists", name, len(s.lists))
		}
		message, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			t.Fatal(err)
		}
		fields := message.(protoreflect.MessageDescriptor).Fields()
		for i := range fields.Len() {
			list := fields.Get(i)
			if _, limited := listLimits[list.FullName()]; list.IsList() && limited == slices.Contains(unlimited, list.FullName()) {
				t.Errorf("%s needs one row in listLimits", list.FullName())
			}
		}
	}
	for name, limit := range listLimits {
		if _, err := protoregistry.GlobalFiles.FindDescriptorByName(name); err != nil || limit.most > longList {
			t.Errorf("%s with the limit %d: %v", name, limit.most, err)
		}
	}
}

// structBytes adds up the structs of a decoded message.
func structBytes(m protoreflect.Message) int {
	total := shapeOf(m.Descriptor()).bytes
	for field, value := range m.Range {
		switch {
		case field.Message() == nil:
		case field.IsList():
			for i := range value.List().Len() {
				total += structBytes(value.List().Get(i).Message())
			}
		default:
			total += structBytes(value.Message())
		}
	}
	return total
}

// FuzzOf checks that no bytes make the decoder allocate a message that was not measured.
func FuzzOf(f *testing.F) {
	encoded, _ := proto.Marshal(registering(selector(3, 2), 2, 2))
	for _, seed := range [][]byte{encoded, encoded[:len(encoded)/2], append(slices.Clone(encoded), 0), {0x0a, 0x80, 0x00}, {0x08, 1, 0x0a, 0}} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		request := new(pb.BatchRequest)
		size, refused := Of(request.ProtoReflect().Descriptor(), encoded)
		if refused != nil {
			return
		}
		_ = proto.Unmarshal(encoded, request) // a part of it stays after an error
		if decoded := len(encoded) + structBytes(request.ProtoReflect()); decoded > size {
			t.Errorf("%d bytes were measured, and %d decoded", size, decoded)
		}
	})
}
