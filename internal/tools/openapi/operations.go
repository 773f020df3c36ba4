package main

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

const conventions = `Any node accepts any call, and forwards it to the leader if necessary.

* Requests must not have unknown fields. A field that is null counts as absent, unless it takes any JSON value.
* Clients must ignore unknown fields, error codes and enum values in responses.
* Match an error on its code, not on the HTTP status. Unless it is definite, the write may have been applied.
* Integers fit into a signed 64-bit integer, and are written without a fraction or exponent. JSON values keep their numbers as written.`

// generalErrors can be returned by every call. The comment of a call lists its other errors.
var generalErrors = []registry.Code{
	registry.CodeInvalidArgument, registry.CodeTooLarge, registry.CodeUnauthenticated, registry.CodePermissionDenied,
	registry.CodeOtherCluster, registry.CodeOverloaded, registry.CodeQuotaExceeded, registry.CodeOutcomeUnknown, registry.CodeCorrupt,
	registry.CodeInternal, registry.CodeUnsupported, registry.CodeNotLeader, registry.CodeNoLeader,
}

func documentOf(service protoreflect.ServiceDescriptor) (object, error) {
	if comment(service) == "" {
		return nil, fmt.Errorf("%s has no comment: the descriptor set must include source info", service.FullName())
	}
	var paths object
	for _, method := range all(service.Methods()) {
		operation, err := operationOf(method)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", method.FullName(), err)
		}
		paths = append(paths, entry{httpapi.Prefix + string(method.Name()), object{{"post", operation}}})
	}
	components, err := newSchemas(service).components()
	text, integer := object{{"type", "string"}}, object{{"type", "integer"}, {"format", "int64"}}
	return object{
		{"openapi", "3.1.0"},
		{"info", object{
			{"title", "Holdfast job API"},
			{"version", "1"},
			{"description", comment(service) + "\n\n" + conventions},
			{"license", object{{"name", "Apache License 2.0"}, {"identifier", "Apache-2.0"}}},
		}},
		{"security", []object{{{"token", []any{}}}, {{"certificate", []any{}}}, {}}},
		{"paths", paths},
		{"components", object{
			{"securitySchemes", object{
				{"token", object{{"type", "http"}, {"scheme", "bearer"}, {"description", "A token from `holdfast token create`. A node without TLS needs no credentials."}}},
				{"certificate", object{{"type", "mutualTLS"}, {"description", "A client certificate from the cluster's certificate authority."}}},
			}},
			{"headers", object{
				{httpapi.AnswerHeader, header(text, "A JSON object with the revision, the cluster's clock and the leader.")},
				{"Retry-After", header(integer, "How many seconds to wait before retrying.")},
				{"WWW-Authenticate", header(text, "The authentication scheme, which is Bearer.")},
			}},
			{"schemas", components},
		}},
	}, err
}

func header(schema object, description string) object {
	return object{{"description", description}, {"schema", schema}}
}

func operationOf(method protoreflect.MethodDescriptor) (object, error) {
	if method.IsStreamingClient() || method.IsStreamingServer() {
		return nil, errors.New("streams are not supported")
	}
	codes, err := errorsOf(comment(method))
	if err != nil {
		return nil, err
	}
	byStatus := make(map[int][]string)
	for _, code := range codes {
		status := httpapi.Status(code)
		byStatus[status] = append(byStatus[status], code.String())
	}
	responses := object{responseOf(http.StatusOK, comment(method.Output()), ref(responseBody(method)))}
	for _, status := range slices.Sorted(maps.Keys(byStatus)) {
		responses = append(responses, responseOf(status, "Error codes: "+strings.Join(byStatus[status], ", ")+".", refTo("schemas", errorSchema)))
	}
	summary, _, _ := strings.Cut(comment(method), ". ")
	return object{
		{"operationId", method.Name()},
		{"summary", strings.TrimSuffix(summary, ".")},
		{"description", comment(method)},
		{"requestBody", object{{"required", true}, {"content", jsonContent(ref(method.Input()))}}},
		{"responses", responses},
	}, nil
}

// responseBody returns the message that is sent: a response of one message has no wrapper.
func responseBody(method protoreflect.MethodDescriptor) protoreflect.MessageDescriptor {
	if fields := method.Output().Fields(); fields.Len() == 1 && fields.Get(0).Message() != nil && !fields.Get(0).IsList() {
		return fields.Get(0).Message()
	}
	return method.Output()
}

func responseOf(status int, description string, schema object) entry {
	headers := object{{httpapi.AnswerHeader, refTo("headers", httpapi.AnswerHeader)}}
	switch status {
	case http.StatusUnauthorized:
		headers = append(headers, entry{"WWW-Authenticate", refTo("headers", "WWW-Authenticate")})
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		headers = append(headers, entry{"Retry-After", refTo("headers", "Retry-After")})
	}
	return entry{strconv.Itoa(status), object{{"description", description}, {"headers", headers}, {"content", jsonContent(schema)}}}
}

func jsonContent(schema object) object {
	return object{{"application/json", object{{"schema", schema}}}}
}

var remark = regexp.MustCompile(` \([^)]*\)`)

// errorsOf returns the general errors, and those of a comment that ends like "Errors: NotFound,
// Terminal (a remark)."
func errorsOf(comment string) ([]registry.Code, error) {
	codes := slices.Clone(generalErrors)
	if _, list, found := strings.Cut(comment, "Errors: "); found {
		for name := range strings.SplitSeq(strings.TrimSuffix(remark.ReplaceAllString(list, ""), "."), ", ") {
			i := slices.IndexFunc(registry.Codes(), func(info registry.CodeInfo) bool { return info.Name == name })
			if i < 0 {
				return nil, fmt.Errorf("its comment lists %q, which is not an error code", name)
			}
			codes = append(codes, registry.Codes()[i].Code)
		}
	}
	slices.Sort(codes)
	return slices.Compact(codes), nil
}
