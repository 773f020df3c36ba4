//go:build !linux

package netns

import (
	"errors"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
)

// Namespaces is available only on Linux.
type Namespaces struct{ faultnet.Proxy }

// New always returns an error.
func New() (*Namespaces, error) {
	return nil, errors.New("network namespaces are available only on Linux: use the proxy")
}

// Place is never called.
func (*Namespaces) Place(string) (string, []string, error) { return "", nil, nil }

// AddTap is never called.
func (*Namespaces) AddTap(string) (string, string, error) { return "", "", nil }
