package cli

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
)

// dialClient opens a client that stops retrying once the command's timeout has expired.
func dialClient(addrs []string, timeout time.Duration, options ...client.Option) (server, error) {
	return client.Dial(addrs, append([]client.Option{client.WithRetryTimeout(timeout)}, options...)...)
}

// clientOptions returns the expected cluster ID and the caller's credentials.
func (a *app) clientOptions() []client.Option {
	options := []client.Option{client.WithCluster(a.cluster)}
	if a.tls != (certs.Files{}) {
		options = append(options, client.WithTLS(client.TLSFiles(a.tls)))
	}
	// There is no flag for the token itself, because other users can read a process's arguments.
	if token, _ := a.lookupEnv("HOLDFAST_TOKEN"); a.tokenFile != "" {
		options = append(options, client.WithTokenFile(a.tokenFile))
	} else if token != "" {
		options = append(options, client.WithToken(token))
	}
	return options
}

// collect reads all pages of a list. It never returns nil, so an empty list encodes as [].
func collect[T any](ctx context.Context, list func(context.Context, registry.PageRequest) (registry.Page[T], error)) ([]T, error) {
	items, err := registry.Collect(ctx, list)
	if items == nil {
		items = []T{}
	}
	return items, err
}
