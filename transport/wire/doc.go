// Package wire converts the types of package registry to protobuf messages and
// back, and errors to gRPC statuses and back. Server and Go client share it.
//
// ThingToPB returns the message for a Thing, and ThingFromPB the Thing in a
// message. For a call X, XRequest and XArguments convert what the client sends, and
// XResponse and XResult the answer. A value that may be absent is nil in both forms.
// Most of it is generated, see internal/tools/generate.
//
// The conversions copy every field, check no rules of the registry, and leave
// JSON as it is. Only unknown numbers of enumerations and missing required
// messages are refused, with InvalidArgument. Both forms share strings and
// bytes, so neither may be changed afterwards.
package wire
