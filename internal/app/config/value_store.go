package config

import (
	"os"

	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// OpenValueStore validates the location of a value store, which the flag or argument name has given.
// It does no network I/O, so that a node starts while its bucket is unreachable.
func OpenValueStore(name, location string) (valuestore.Store, error) {
	store, err := valuestore.Open(location)
	if err != nil {
		return nil, Invalid(name, "%s: %v", name, err)
	}
	info, missing := os.Stat(location)
	if typo, _ := userinput.Typo(location); typo != "" && missing != nil {
		return nil, Invalid(name, "%s %q: %s", name, location, typo)
	}
	if missing == nil && !info.IsDir() {
		return nil, Invalid(name, "%s: %s is not a directory", name, location)
	}
	return store, nil
}
