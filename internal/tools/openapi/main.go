// Command openapi generates the OpenAPI document of the Jobs service, which package httpapi serves.
// It reads the .proto files as a descriptor set, because the generated Go code has no comments:
//
//	buf build --as-file-descriptor-set --output - | openapi FILE
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

const serviceName = "holdfast.v1.Jobs"

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: buf build --as-file-descriptor-set --output - | openapi FILE")
	}
	if err := run(os.Stdin, os.Args[1]); err != nil {
		log.Fatal("openapi: ", err)
	}
}

func run(descriptors io.Reader, file string) error {
	encoded, err := io.ReadAll(descriptors)
	if err != nil {
		return err
	}
	set := new(descriptorpb.FileDescriptorSet)
	if err := proto.Unmarshal(encoded, set); err != nil {
		return fmt.Errorf("read descriptor set: %w", err)
	}
	text, err := generate(set)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}

func generate(set *descriptorpb.FileDescriptorSet) ([]byte, error) {
	files, err := protodesc.NewFiles(set)
	if err != nil {
		return nil, err
	}
	found, _ := files.FindDescriptorByName(serviceName)
	service, ok := found.(protoreflect.ServiceDescriptor)
	if !ok {
		return nil, fmt.Errorf("the descriptor set has no service %s", serviceName)
	}
	document, err := documentOf(service)
	if err != nil {
		return nil, err
	}
	text, err := json.MarshalIndent(document, "", "  ")
	return append(text, '\n'), err
}

// object is a JSON object that keeps the order of its fields, since comments refer to it.
type object []entry

type entry struct {
	name  string
	value any
}

// MarshalJSON implements json.Marshaler. It omits empty strings and empty lists of strings.
func (o object) MarshalJSON() ([]byte, error) {
	var entries [][]byte
	for _, e := range o {
		if list, ok := e.value.([]string); e.value == "" || ok && len(list) == 0 {
			continue
		}
		text, err := json.Marshal(e.value)
		if err != nil {
			return nil, err
		}
		entries = append(entries, fmt.Appendf(nil, "%q:%s", e.name, text))
	}
	return fmt.Appendf(nil, "{%s}", bytes.Join(entries, []byte(","))), nil
}
