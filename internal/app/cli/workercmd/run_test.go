//go:build linux && slow

package workercmd

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestResultBuffer_ConvertsOutput(t *testing.T) {
	longest := `"` + strings.Repeat("x", registry.MaxJSONBytes) + `"`
	for output, want := range map[string]string{
		"": "null", "\n": "null", "42\n": "42", "007\n": `"007"`, "\ufeff{\r\n \"a\": 1.0\r\n}\r\n": `{"a":1.0}`, "1\n2\n": `"1\n2"`,
		" a\t<b>\n\n": `" a\t<b>\n"`, longest + "\n": longest,
		longest + "x": "wrote more than", longest[1:]: "as a JSON string", "\xff\xd8": "not UTF-8",
	} {
		buffer := resultBuffer{limit: len(longest), overflow: func() {}}
		_, _ = buffer.Write([]byte(output))
		if got, err := buffer.result(); err == nil && string(got) != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %.40s, %v; want %.40s", output, got, err, want)
		}
	}
}

func TestCheckExecutable(t *testing.T) {
	t.Chdir(t.TempDir())
	for i, test := range []struct {
		script, prefix string
		mode           os.FileMode
		says           string
	}{
		{"#!/usr/bin/env sh\n", "./", 0o700, ""},
		{"#! /bin/sh -e\n", "./", 0o700, ""},
		{"#!/bin/sh\n", "./", 0o600, "chmod +x"},
		{"#!/bin/sh\n", "", 0o700, "write ./"},
		{"#!/bin/sh\r\n", "./", 0o700, "Windows line endings"},
		{"\ufeff#!/bin/sh\n", "./", 0o700, "byte order mark"},
		{"echo 1\n", "./", 0o700, "#!/bin/sh"},
		{"#!/no/such/shell\n", "./", 0o700, "/no/such/shell"},
		{"#!/usr/bin/env no-such-shell\n", "./", 0o700, "no-such-shell"},
	} {
		name := fmt.Sprint("script", i)
		if err := os.WriteFile(name, []byte(test.script), test.mode); err != nil {
			t.Fatal(err)
		}
		if err := checkExecutable(test.prefix + name); (err == nil) != (test.says == "") || err != nil && !strings.Contains(err.Error(), test.says) {
			t.Errorf("%q: got %v, want %q", test.script, err, test.says)
		}
	}
}
