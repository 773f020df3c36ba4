package main

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"os"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/holdfast-registry/holdfast/transport/pb"
)

// streamed holds the request and response messages of each stream over HTTP, where a stream has one
// subject and no acknowledgments.
var streamed = map[string][2]protoreflect.MessageDescriptor{
	"WatchEvents":  {(&pb.EventWatch{}).ProtoReflect().Descriptor(), (&pb.ProcessEvent{}).ProtoReflect().Descriptor()},
	"WatchChanges": {(&pb.WatchChangesRequest{}).ProtoReflect().Descriptor(), (&pb.WatchChangesResponse{}).ProtoReflect().Descriptor()},
}

// jobsFiles is the prefix of the .proto files of the Jobs service.
const jobsFiles = "holdfast/v1/jobs"

// httpLines lists a node's HTTP paths and the fields of each request and response. Types with their
// own JSON encoding are listed in json.txt.
func httpLines() ([]string, error) {
	lines := make(map[string]bool)
	for _, dir := range present("internal/app/node", "internal/app/profiles") {
		routes, err := load(dir)
		if err != nil {
			return nil, err
		}
		for _, file := range routes.files {
			ast.Inspect(file, func(n ast.Node) bool {
				if call, ok := n.(*ast.CallExpr); ok {
					if called, ok := call.Fun.(*ast.SelectorExpr); ok && strings.HasPrefix(called.Sel.Name, "Handle") && len(call.Args) == 2 {
						if path := routes.info.Types[call.Args[0]].Value; path != nil {
							lines["path "+methodOf(call.Args[1])+constant.StringVal(path)] = true
						}
					}
				}
				return true
			})
		}
	}

	api, err := load("transport/httpapi")
	if err != nil {
		return nil, err
	}
	requests := messages{title: "takes", forms: api.formsOf("requestForms", lines), lines: lines}
	answers := messages{title: "answers", forms: api.formsOf("answerForms", lines), lines: lines}
	files := []protoreflect.FileDescriptor{pb.File_holdfast_v1_registry_proto, pb.File_holdfast_v1_admin_proto, pb.File_holdfast_v1_watch_proto}
	// Older releases have neither the Jobs service nor its document, so both are looked up by name.
	if jobs, err := protoregistry.GlobalFiles.FindFileByPath(jobsFiles + ".proto"); err == nil {
		files = append(files, jobs)
	}
	if path, ok := api.types.Scope().Lookup("OpenAPIPath").(*types.Const); ok {
		lines["GET "+constant.StringVal(path.Val())] = true
	}
	if prefix, ok := api.types.Scope().Lookup("PublicPrefix").(*types.Const); ok {
		lines["GET "+constant.StringVal(prefix.Val())+"FollowStream"] = true
	}
	for _, route := range api.customRoutes() {
		route.add(&requests, &answers)
	}
	for _, file := range files {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				method := methods.Get(j)
				name, takes, gives := string(method.Name()), method.Input(), method.Output()
				if method.IsStreamingServer() {
					stream, ok := streamed[name]
					if !ok {
						continue
					}
					takes, gives = stream[0], stream[1]
					lines["GET /api/v1/"+name] = true
				}
				lines["POST /api/v1/"+name] = true
				requests.addFields(name, takes)
				answers.addAnswer(name, gives)
			}
		}
	}
	return slices.Collect(maps.Keys(lines)), nil
}

// customRoute is a route of transport/httpapi whose encoding is written by hand.
type customRoute struct {
	name    string
	methods []string
	// takes names the message with the arguments, and answers that of the response or event, if any.
	takes, answers protoreflect.Name
}

// customRoutes returns those whose name is a string in the package's source.
func (s *source) customRoutes() []customRoute {
	routes := []customRoute{
		{"FollowStream", []string{"GET"}, "ReadStreamRequest", "JobStreamChunk"},
		{"ReadValue", []string{"GET", "POST"}, "JobValueLocation", ""},
		{"UploadValue", []string{"POST"}, "UploadValueRequest", "UploadValueResponse"},
	}
	named := make(map[string]bool)
	for _, expression := range s.info.Types {
		if expression.Value != nil && expression.Value.Kind() == constant.String {
			named[constant.StringVal(expression.Value)] = true
		}
	}
	return slices.DeleteFunc(routes, func(r customRoute) bool { return !named[r.name] })
}

func (r customRoute) add(requests, answers *messages) {
	for _, method := range r.methods {
		requests.lines[method+" /api/v1/"+r.name] = true
	}
	requests.addFields(r.name, messageNamed(r.takes))
	if r.answers != "" {
		answers.addAnswer(r.name, messageNamed(r.answers))
	}
}

// messageNamed looks a message up at run time, because older releases lack its Go type.
func messageNamed(name protoreflect.Name) protoreflect.MessageDescriptor {
	found, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("holdfast.v1").Append(name))
	if err != nil {
		panic(fmt.Sprintf("message %s: %v", name, err))
	}
	return found.Descriptor()
}

// formsOf parses one of the tables in transport/httpapi/json_codecs.go, which map messages to the
// JSON encodings of package registry.
func (s *source) formsOf(table string, lines map[string]bool) map[protoreflect.FullName]string {
	forms := make(map[protoreflect.FullName]string)
	for _, file := range s.files {
		ast.Inspect(file, func(node ast.Node) bool {
			spec, ok := node.(*ast.ValueSpec)
			if !ok || spec.Names[0].Name != table {
				return true
			}
			var elements []ast.Expr
			switch all := spec.Values[0].(type) {
			case *ast.CallExpr:
				elements = all.Args
			case *ast.CompositeLit: // f026875 keys the table by message name
				for _, element := range all.Elts {
					pair := element.(*ast.KeyValueExpr)
					forms[protoreflect.FullName(constant.StringVal(s.info.Types[pair.Key].Value))] = "text"
					elements = append(elements, pair.Value)
				}
			}
			for _, element := range elements {
				call, ok := element.(*ast.CallExpr)
				if !ok {
					continue
				}
				conversion := s.info.Types[call.Args[0]].Type.(*types.Signature)
				of, message := conversion.Params(), conversion.Results()
				if table == "answerForms" {
					of, message = message, of
				}
				form := (&shapes{lines: lines}).kind("", of.At(0).Type())
				if token.IsExported(form) { // unlike a message of this name
					form = "registry." + form
				}
				name := message.At(0).Type().(*types.Pointer).Elem().(*types.Named).Obj().Name()
				forms[protoreflect.FullName("holdfast.v1."+name)] = form
			}
			return false
		})
	}
	return forms
}

// messages lists the fields of either request or response messages.
type messages struct {
	title string
	forms map[protoreflect.FullName]string
	lines map[string]bool
}

func (m *messages) add(name, what string) { m.lines[name+" "+m.title+" "+what] = true }

// addAnswer lists a response. A response that consists of a single object is encoded as that
// object.
func (m *messages) addAnswer(name string, message protoreflect.MessageDescriptor) {
	if fields := message.Fields(); fields.Len() == 1 && fields.Get(0).Message() != nil && !fields.Get(0).IsList() {
		m.add(name, m.kind(fields.Get(0)))
	} else if form := m.forms[message.FullName()]; form != "" {
		m.add(name, form)
	} else {
		m.addFields(name, message)
	}
}

func (m *messages) addFields(name string, message protoreflect.MessageDescriptor) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		m.add(name, fmt.Sprintf("%s: %s", field.Name(), m.kind(field)))
	}
}

func (m *messages) kind(field protoreflect.FieldDescriptor) string {
	kind := map[protoreflect.Kind]string{
		protoreflect.StringKind: "text", protoreflect.BoolKind: "true or false", protoreflect.BytesKind: "any JSON",
	}[field.Kind()]
	switch {
	case field.Message() != nil && field.Message().Name() == "Label" && strings.HasPrefix(field.ParentFile().Path(), jobsFiles):
		return "object of text"
	case field.Message() != nil:
		kind = m.forms[field.Message().FullName()]
		if kind == "" {
			kind = string(field.Message().Name())
			if !m.lines[kind+" "+m.title] {
				m.lines[kind+" "+m.title] = true
				m.addFields(kind, field.Message())
			}
		}
	case field.Enum() != nil:
		kind = string(field.Enum().Name())
		none, _, _ := strings.Cut(string(field.Enum().Values().Get(0).Name()), "UNSPECIFIED")
		for i := 1; i < field.Enum().Values().Len(); i++ {
			m.lines[kind+" can be "+strings.ToLower(strings.TrimPrefix(string(field.Enum().Values().Get(i).Name()), none))] = true
		}
	case kind == "":
		kind = "number"
	}
	if field.IsList() {
		return "list of " + kind
	}
	return kind
}

// writeProtos writes the protobuf descriptors for "buf breaking".
func writeProtos(to string) error {
	set := &descriptorpb.FileDescriptorSet{}
	protoregistry.GlobalFiles.RangeFilesByPackage("holdfast.v1", func(file protoreflect.FileDescriptor) bool {
		set.File = append(set.File, protodesc.ToFileDescriptorProto(file))
		return true
	})
	slices.SortFunc(set.File, func(a, b *descriptorpb.FileDescriptorProto) int { return strings.Compare(a.GetName(), b.GetName()) })
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(set)
	if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o644)
}

// methodOf returns the method to which a handler is restricted, as a prefix of its pattern.
func methodOf(handler ast.Expr) string {
	if call, ok := handler.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "readOnly" && len(call.Args) == 1 {
		return "GET "
	}
	return ""
}
