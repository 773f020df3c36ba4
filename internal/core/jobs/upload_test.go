package jobs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestWithUpload_ExpiryWhileWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for wait, want := range map[time.Duration]registry.Code{0: registry.CodeOverloaded, time.Minute: 0} {
			uploads := 0
			err := WithUpload(func() (registry.LargeValue, error) {
				uploads++
				return registry.LargeValue{}, nil
			}, func(registry.LargeValue) error {
				if uploads > maxUploads {
					return nil
				}
				time.Sleep(wait)
				return registry.Errorf(registry.CodeNotFound, registry.Fields{Field: registry.FieldReceipt}, "expired")
			})
			if registry.CodeOf(err) != want {
				t.Errorf("writes that wait for %v: %v", wait, err)
			}
		}
	})
}
