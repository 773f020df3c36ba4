package workload

import (
	"context"
	"log/slog"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// complaints is the log handler of a watcher's client. A client that receives an out-of-order item
// reopens the stream without telling its caller, so its log is the only evidence that a node sent
// one.
type complaints struct {
	client   string
	recorder *history.Recorder
	nodes    map[string]string
}

// Enabled implements slog.Handler: clients log at debug level.
func (c complaints) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler. It records Internal errors, with which a client closes a stream
// that violated a guarantee, and a node closes a stream that failed.
func (c complaints) Handle(_ context.Context, r slog.Record) error {
	var why *registry.Error
	addr := ""
	r.Attrs(func(a slog.Attr) bool {
		if e, ok := a.Value.Any().(*registry.Error); ok {
			why = e
		}
		if a.Key == "addr" {
			addr = a.Value.String()
		}
		return true
	})
	if why != nil && why.Code == registry.CodeInternal {
		c.recorder.Complain(c.client, nodeAt(addr, c.nodes), why)
	}
	return nil
}

// WithAttrs and WithGroup implement slog.Handler; clients use neither.
func (c complaints) WithAttrs([]slog.Attr) slog.Handler { return c }

// WithGroup implements slog.Handler.
func (c complaints) WithGroup(string) slog.Handler { return c }

// nodeAt returns the name of the node at addr, or addr if it is unknown.
func nodeAt(addr string, nodes map[string]string) string {
	if node, known := nodes[addr]; known {
		return node
	}
	return addr
}
