package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"regexp"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

var (
	// panicStack matches the stack that a Go worker appends to the message of a panic.
	panicStack = regexp.MustCompile(`\n\ngoroutine \d+ .*\nruntime/debug\.Stack\((?s:.*)`)
	jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
)

// hideTracebacks is an interceptor. It must run inside those that encode a response.
func hideTracebacks(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	response, err := handle(ctx, request)
	if err != nil {
		return nil, err
	}
	return visibleTo(callerOf(ctx), response), nil
}

// hideStreamTracebacks is hideTracebacks for streams.
func hideStreamTracebacks(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	return handle(service, filteredStream{stream})
}

type filteredStream struct{ grpc.ServerStream }

// SendMsg implements grpc.ServerStream.
func (s filteredStream) SendMsg(message any) error {
	return s.ServerStream.SendMsg(visibleTo(callerOf(s.Context()), message))
}

// visibleTo returns a response as its caller may see it. A session token belongs to an end user, and a
// traceback shows the causes that a handler has kept out of its error.
func visibleTo(caller *registry.Caller, response any) any {
	if caller == nil || caller.Role != registry.RoleSession {
		return response
	}
	copied := proto.Clone(response.(proto.Message)) // the response may share memory with the state
	_ = protorange.Range(copied.ProtoReflect(), func(path protopath.Values) error {
		if nested, ok := path.Index(-1).Value.Interface().(protoreflect.Message); ok {
			removeTracebacks(nested)
		}
		return nil
	})
	return copied
}

// removeTracebacks edits the fields that can have a traceback, or quote the message of a panic.
func removeTracebacks(message protoreflect.Message) {
	switch m := message.Interface().(type) {
	case *pb.ProcessEvent:
		switch m.EventType {
		case rules.EventStep, registry.EventFailed, registry.EventCancelled, registry.EventCancelRequested:
			m.Payload = withoutPanicStacks(withoutTraceback(m.Payload))
		}
	case *pb.ProcessRuns:
		for i, warning := range m.Warnings {
			m.Warnings[i] = panicStack.ReplaceAllString(warning, "")
		}
	}
	for _, name := range []protoreflect.Name{"message", "reason"} {
		if field := message.Descriptor().Fields().ByName(name); field != nil && message.Has(field) {
			text := panicStack.ReplaceAllString(message.Get(field).String(), "")
			message.Set(field, protoreflect.ValueOfString(text))
		}
	}
}

// withoutTraceback does not decode a [journal.Entry], which would lose the fields of newer versions.
func withoutTraceback(payload []byte) []byte {
	var entry, details map[string]registry.JSON
	if json.Unmarshal(payload, &entry) != nil || json.Unmarshal(entry["details"], &details) != nil || details["traceback"] == nil {
		return payload
	}
	delete(details, "traceback")
	entry["details"], _ = journal.Marshal(details) // what has just been decoded can be encoded
	payload, _ = journal.Marshal(entry)
	return payload
}

// withoutPanicStacks examines every string, because entries quote a failure in several places.
func withoutPanicStacks(payload []byte) []byte {
	if !bytes.Contains(payload, []byte("debug.Stack(")) {
		return payload
	}
	return jsonString.ReplaceAllFunc(payload, func(quoted []byte) []byte {
		if text, _ := jsontext.Unquote(quoted); panicStack.MatchString(text) {
			quoted, _ = journal.Marshal(panicStack.ReplaceAllString(text, ""))
		}
		return quoted
	})
}
