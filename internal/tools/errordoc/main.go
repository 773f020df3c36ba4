// Command errordoc generates docs/reference/errors.md from the error catalog. go generate runs it
// in the directory of package registry.
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func main() {
	if err := os.WriteFile("../docs/reference/errors.md", []byte(document()), 0o644); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

const introduction = `# Errors

<!-- Generated from the table in registry/errors.go by "go generate ./registry": change it there. -->

A call that fails has one of these codes. Their numbers, names and fields are stable, but messages may change. Jobs have their own [failure codes](job-codes.md).

* **Go:** the error is a ` + "`*registry.Error`" + `. Match its code with ` + "`errors.Is(err, registry.ErrFenced)`" + `, and read its fields with ` + "`errors.As`" + `.
* **gRPC:** the status carries one ` + "`holdfast.v1.ErrorDetail`" + `. The status code is only the closest gRPC equivalent.
* **CLI:** the error goes to stderr. With ` + "`--output json`" + ` it is an object with ` + "`code`" + `, ` + "`message`" + `, ` + "`definite`" + ` and the fields, on the last line. Warnings, also of a command that succeeds, are then lines with the fields ` + "`time`" + `, ` + "`level`" + ` and ` + "`msg`" + `.

[The spec](../spec/core.md#5-the-calls) and the comments on ` + "`registry.Registry`" + ` list the errors that each call can return.

## Definite errors and unknown outcomes

An error is *definite* if the write was certainly not applied. The codes below are definite unless they say otherwise, and an unlisted code is not.
Check the error itself too: it is marked indefinite if an earlier attempt at the same write had been sent.

A gRPC status without an ` + "`ErrorDetail`" + ` means that the connection failed, so the write may have been applied.
`

// document is the text of docs/reference/errors.md.
func document() string {
	var text strings.Builder
	text.WriteString(introduction)
	for _, info := range registry.Codes() {
		fmt.Fprintf(&text, "\n## %s\n\nCode %d (gRPC `%s`) %s", info.Name, info.Code, wire.GRPCCode(info.Code), info.Meaning)
		if !info.Definite {
			text.WriteString(" **It is not definite.**")
		}
		fmt.Fprintf(&text, "\n\n%s\n", info.Remedy)
		if info.Fields != "" {
			fmt.Fprintf(&text, "\nFields: `%s`.\n", strings.ReplaceAll(info.Fields, ", ", "`, `"))
		}
	}
	return text.String()
}
