//go:build !linux

package faultnet

import "errors"

// Namespaces is available only on Linux.
type Namespaces struct{ Proxy }

// NewNamespaces always returns an error.
func NewNamespaces() (*Namespaces, error) {
	return nil, errors.New("network namespaces are available only on Linux: use the proxy")
}

// Place is never called.
func (*Namespaces) Place(string) (string, []string, error) { return "", nil, nil }
