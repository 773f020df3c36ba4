//go:build slow && linux

package e2e_test

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/holdfast-registry/holdfast/registry"
)

// body is one request in both encodings.
type body struct {
	about       string
	proto, json []byte
}

// filler is how much of a request the expensive part takes.
const filler = registry.MaxRequestBytes - 1024

// fieldPath leads from a request to one of its fields.
type fieldPath []protoreflect.FieldDescriptor

func (p fieldPath) last() protoreflect.FieldDescriptor { return p[len(p)-1] }

// pathsOf lists all fields of a message at any depth. It enters each type once.
func pathsOf(message protoreflect.MessageDescriptor, at fieldPath, entered map[protoreflect.FullName]bool) (paths []fieldPath) {
	entered[message.FullName()] = true
	for i := range message.Fields().Len() {
		path := append(slices.Clone(at), message.Fields().Get(i))
		paths = append(paths, path)
		if inner := path.last().Message(); inner != nil && !entered[inner.FullName()] {
			paths = append(paths, pathsOf(inner, path, entered)...)
		}
	}
	return paths
}

// costOf estimates how many bytes of memory two bytes in a field become.
func costOf(field protoreflect.FieldDescriptor) int {
	switch {
	case field.IsList() && field.Message() != nil:
		goType, _ := protoregistry.GlobalTypes.FindMessageByName(field.Message().FullName())
		return int(reflect.TypeOf(goType.Zero().Interface()).Elem().Size())
	case field.IsList() && field.Kind() == protoreflect.StringKind:
		return 16
	case field.Kind() == protoreflect.BytesKind: // JSON
		return 8
	case field.Kind() == protoreflect.StringKind:
		return 2
	}
	return 0
}

// mostExpensiveBody fills the field of a request that takes the most memory once it is decoded.
func mostExpensiveBody(request protoreflect.MessageDescriptor) body {
	paths := pathsOf(request, nil, map[protoreflect.FullName]bool{})
	paths = slices.DeleteFunc(paths, func(p fieldPath) bool { return costOf(p.last()) == 0 })
	if len(paths) == 0 {
		return body{"unknown fields", bytes.Repeat([]byte{15 << 3, 0}, filler/2), wideObject(2 * filler)}
	}
	path := slices.MaxFunc(paths, func(a, b fieldPath) int { return costOf(a.last()) - costOf(b.last()) })
	b := filled(path.last())
	for _, field := range slices.Backward(path[:len(path)-1]) {
		if field.IsList() {
			b.json = fmt.Appendf(nil, "[%s]", b.json)
		}
		b.proto, b.json = protoField(field.Number(), b.proto), fmt.Appendf(nil, `{%q:%s}`, field.Name(), b.json)
	}
	return b
}

// filled returns a message that has nothing but one field, at its largest.
func filled(field protoreflect.FieldDescriptor) body {
	empty := protoField(field.Number(), nil)
	encoded, text := bytes.Repeat(empty, filler/len(empty)), []byte(nil)
	switch {
	case field.IsList() && field.Name() == "labels":
		text = wideObject(2 * filler)
	case field.IsList() && field.Message() != nil:
		text = longArray("{}", 2*filler)
	case field.IsList():
		text = longArray(`""`, 2*filler)
	case field.Kind() == protoreflect.BytesKind:
		text = wideObject(registry.MaxJSONBytes)
		encoded = protoField(field.Number(), text)
	default:
		text = fmt.Appendf(nil, "%q", strings.Repeat("<", filler))
		encoded = protoField(field.Number(), text)
	}
	return body{string(field.FullName()), encoded, fmt.Appendf(nil, `{%q:%s}`, field.Name(), text)}
}

func protoField(number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
}

// wideObject returns an object of up to size bytes, with as many distinct keys as fit, out of order.
func wideObject(size int) []byte {
	text := []byte("{")
	for i := size; len(text) < size-16; i-- {
		text = fmt.Appendf(text, `"%x":"",`, i)
	}
	return append(text[:len(text)-1], '}')
}

func longArray(element string, size int) []byte {
	return fmt.Appendf(nil, "[%s%s]", strings.Repeat(element+",", size/(len(element)+1)-2), element)
}
