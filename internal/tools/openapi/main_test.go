//go:build slow

package main

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

const root = "../../.."

func descriptors(t *testing.T) *descriptorpb.FileDescriptorSet {
	t.Helper()
	// The go command caches a test's result by the files that the test itself has opened.
	if _, err := os.ReadDir(root + "/transport/pb/holdfast/v1"); err != nil {
		t.Fatal(err)
	}
	command := []string{"go", "run", "-modfile=tools/go.mod", "github.com/bufbuild/buf/cmd/buf"}
	if installed := os.Getenv("BUF"); installed != "" { // by .ci/run, which saves compiling it
		command = []string{installed}
	}
	command = append(command, "build", "--as-file-descriptor-set", "--output", "-")
	buf := exec.CommandContext(t.Context(), command[0], command[1:]...)
	buf.Dir, buf.Stderr = root, os.Stderr
	encoded, err := buf.Output()
	set := new(descriptorpb.FileDescriptorSet)
	if err == nil {
		err = proto.Unmarshal(encoded, set)
	}
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func TestTheDocumentIsUpToDate(t *testing.T) {
	want, err := generate(descriptors(t))
	if err != nil {
		t.Fatal(err)
	}
	const path = "transport/httpapi/openapi.json"
	if got, err := os.ReadFile(root + "/" + path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is out of date (%v): run 'make generate' and commit", path, err)
	}
}

func TestWhatCannotBeDescribedIsRejected(t *testing.T) {
	original := descriptors(t)
	for want, change := range map[string]func(*descriptorpb.FileDescriptorProto){
		"has no service": func(file *descriptorpb.FileDescriptorProto) { file.Service = nil },
		"source info":    func(file *descriptorpb.FileDescriptorProto) { file.SourceCodeInfo = nil },
		"streams are not supported": func(file *descriptorpb.FileDescriptorProto) {
			for _, service := range file.Service {
				service.Method[0].ServerStreaming = new(true)
			}
		},
		`"Missing", which is not an error code`: func(file *descriptorpb.FileDescriptorProto) {
			for _, location := range file.GetSourceCodeInfo().GetLocation() {
				location.LeadingComments = new(strings.ReplaceAll(location.GetLeadingComments(), "NotFound", "Missing"))
			}
		},
		"JobSpec.kind: its type is not supported": func(file *descriptorpb.FileDescriptorProto) {
			for _, message := range file.MessageType {
				if message.GetName() == "JobSpec" {
					message.Field[0].Type = descriptorpb.FieldDescriptorProto_TYPE_DOUBLE.Enum()
				}
			}
		},
	} {
		set := proto.CloneOf(original)
		for _, file := range set.File {
			change(file)
		}
		if _, err := generate(set); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
