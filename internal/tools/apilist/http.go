package main

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/transport/httpapi"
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
	for _, dir := range []string{"internal/app/node", "internal/app/profiles"} {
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
	files := []protoreflect.FileDescriptor{pb.File_holdfast_v1_registry_proto, pb.File_holdfast_v1_admin_proto, pb.File_holdfast_v1_watch_proto, pb.File_holdfast_v1_jobs_proto}
	lines["GET "+httpapi.OpenAPIPath] = true
	lines["GET "+httpapi.PublicPrefix+"FollowStream"] = true
	for _, route := range customRoutes {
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
	// takes is the message with the arguments, and answers that of the response or event, if any.
	takes, answers proto.Message
}

var customRoutes = []customRoute{
	{"FollowStream", []string{"GET"}, &pb.ReadStreamRequest{}, &pb.JobStreamChunk{}},
	{"ReadValue", []string{"GET", "POST"}, &pb.JobValueLocation{}, nil},
	{"UploadValue", []string{"POST"}, &pb.UploadValueRequest{}, &pb.UploadValueResponse{}},
}

func (r customRoute) add(requests, answers *messages) {
	for _, method := range r.methods {
		requests.lines[method+" /api/v1/"+r.name] = true
	}
	requests.addFields(r.name, r.takes.ProtoReflect().Descriptor())
	if r.answers != nil {
		answers.addAnswer(r.name, r.answers.ProtoReflect().Descriptor())
	}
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

// methodOf returns the method to which a handler is restricted, as a prefix of its pattern.
func methodOf(handler ast.Expr) string {
	if call, ok := handler.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "readOnly" && len(call.Args) == 1 {
		return "GET "
	}
	return ""
}
