package leasing

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestCachedValue(t *testing.T) {
	for _, tc := range []struct {
		name      string
		size      int
		err       error
		downloads int
	}{
		{"small", 20_000, nil, 1},
		{"too large for an event", registry.MaxJSONBytes + 1, nil, 2},
		{"failed download", 0, errors.New("the store is down"), 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cache, downloads := NewJournalCache(16*registry.MaxJSONBytes), 0
			for range 2 {
				value, err := cache.CachedValue(&registry.LargeValue{SHA256: "ab"}, func() (registry.JSON, error) {
					downloads++
					return make(registry.JSON, tc.size), tc.err
				})
				if len(value) != tc.size || err != tc.err {
					t.Fatalf("got %d bytes and %v", len(value), err)
				}
			}
			if downloads != tc.downloads {
				t.Errorf("%d downloads, want %d", downloads, tc.downloads)
			}
		})
	}
}
