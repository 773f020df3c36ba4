package wire

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// badText reports the first string in a request that is not valid UTF-8, naming the field as a
// node's validation would. Protobuf rejects such strings without saying where they are.
func badText(request proto.Message) *registry.Error {
	if batch, ok := request.(*pb.BatchRequest); ok {
		for i, operation := range batch.GetOperations() {
			if refused := badText(operation); refused != nil {
				index := uint64(i)
				refused.Fields.Operation, refused.Fields.OperationCode = &index, refused.Code.String()
				return refused
			}
		}
	}
	field := strings.TrimPrefix(findBadText(request.ProtoReflect(), ""), ".")
	if field == "" {
		return nil
	}
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, "%s is not valid UTF-8", field)
}

// fieldNames lists the fields whose name in errors differs from that in the .proto files.
var fieldNames = map[protoreflect.FullName]string{
	"holdfast.v1.SetExternalRefRequest.ref":      "external_ref",
	"holdfast.v1.SettleWriteRequest.stamp":       "session",
	"holdfast.v1.CloseSessionRequest.session_id": "session.id",
	"holdfast.v1.ProcessInput.Engine.engine":     "kind",
	"holdfast.v1.CausalRef.process":              "process_id",
	"holdfast.v1.CausalRef.trigger_occurrence":   "occurrence_id",
}

// findBadText returns the path of the first invalid string, or "".
func findBadText(m protoreflect.Message, at string) (found string) {
	fields := m.Descriptor().Fields()
	for i := 0; i < fields.Len() && found == ""; i++ {
		f := fields.Get(i)
		if !m.Has(f) {
			continue
		}
		name, renamed := fieldNames[f.FullName()]
		kind := f.ContainingOneof() != nil && f.Message() != nil
		alone := unnamed[string(f.Name())] && strings.HasSuffix(string(m.Descriptor().Name()), "Request")
		if !renamed && !kind && !alone {
			name = string(f.Name())
		}
		path := at
		if name != "" {
			path += "." + name
		}
		if !f.IsList() {
			found = badTextOf(f, m.Get(f), path)
			continue
		}
		for j, list := 0, m.Get(f).List(); j < list.Len() && found == ""; j++ {
			found = badTextOf(f, list.Get(j), fmt.Sprintf("%s[%d]", path, j))
		}
	}
	return found
}

func badTextOf(f protoreflect.FieldDescriptor, v protoreflect.Value, path string) string {
	switch {
	case f.IsMap():
	case f.Message() != nil:
		return findBadText(v.Message(), path)
	case f.Kind() == protoreflect.StringKind && !utf8.ValidString(v.String()):
		return path
	}
	return ""
}
