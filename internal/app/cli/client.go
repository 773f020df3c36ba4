package cli

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
)

// dialClient opens a client that stops retrying when the time of the command is
// over.
func dialClient(addrs []string, timeout time.Duration, options ...client.Option) (server, error) {
	return client.Dial(addrs, append([]client.Option{client.WithRetryTimeout(timeout)}, options...)...)
}

// clientOptions says which cluster is meant, and who calls it.
func (a *app) clientOptions() []client.Option {
	options := []client.Option{client.WithCluster(a.cluster)}
	if a.tls != (certs.Files{}) {
		options = append(options, client.WithTLS(client.TLSFiles(a.tls)))
	}
	// The token itself is no flag, because others can see the flags of a program.
	if token, _ := a.lookupEnv("HOLDFAST_TOKEN"); a.tokenFile != "" {
		options = append(options, client.WithTokenFile(a.tokenFile))
	} else if token != "" {
		options = append(options, client.WithToken(token))
	}
	return options
}

// collect reads a whole list. An empty one becomes [] in JSON, not null.
func collect[T any](ctx context.Context, list func(context.Context, registry.PageRequest) (registry.Page[T], error)) ([]T, error) {
	items, err := registry.Collect(ctx, list)
	if items == nil {
		items = []T{}
	}
	return items, err
}
