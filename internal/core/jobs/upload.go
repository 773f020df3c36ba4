package jobs

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// StoreValue uploads a value. Where that is impossible, the value is too large.
func StoreValue(ctx context.Context, r registry.Registry, value registry.JSON) (large registry.LargeValue, err error) {
	err = registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the registry does not implement registry.Values")
	if values, ok := r.(registry.Values); ok {
		large, err = values.StoreValue(ctx, value)
	}
	if errors.Is(err, registry.ErrUnsupported) {
		err = registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: rules.FieldValueStore, Limit: new(uint64(registry.MaxJSONBytes)), Value: new(uint64(len(value)))},
			"a value of %d bytes needs a cluster with a --value-store: %v", len(value), err)
	}
	return large, err
}

// maxUploads bounds how often a value is uploaded because its receipt expires before it is used.
const maxUploads = 3

// longWrite is the duration beyond which a write has been waiting, for example for room in the state. An
// expiry meanwhile does not count toward maxUploads, because giving up would lose a result.
const longWrite = 10 * time.Second

// WithUpload uploads a value, and makes the write that refers to it.
func WithUpload(upload func() (registry.LargeValue, error), write func(registry.LargeValue) error) error {
	for uploads := 1; ; uploads++ {
		large, err := upload()
		stored := time.Now()
		if err == nil {
			err = write(large)
		}
		if !rules.UploadExpired(err) {
			return err
		}
		if time.Since(stored) > longWrite {
			uploads--
		}
		if uploads == maxUploads { // NotFound would mean that the job is gone
			return registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: rules.FieldValueStore}, "%d uploads have expired before they were used: raise --value-grace or --upload-quota", uploads)
		}
	}
}

// HasOversizedInput reports whether a job, which may be nil, has an input for the value store.
func HasOversizedInput(job *registry.ProcessRegistration) bool {
	return job != nil && len(job.Input.Metadata) > registry.MaxJSONBytes
}

// SetLargeInput replaces the input of a job with the placeholder of its upload.
func SetLargeInput(job *registry.ProcessRegistration, large registry.LargeValue) {
	job.Input.Metadata, job.LargeInput = large.Placeholder(), &large
}
