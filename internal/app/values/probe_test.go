package values

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestProbe_HungFileSystem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, responds := new(Service), make(chan struct{})
		calls := make(chan struct{}, 3)
		call := func(context.Context) error {
			calls <- struct{}{}
			<-responds
			return nil
		}
		for range 2 {
			if err := s.withProbeTimeout(t.Context(), call); err == nil || len(calls) != 1 {
				t.Errorf("error %v after %d calls", err, len(calls))
			}
		}
		close(responds)
		synctest.Wait()
		if err := s.withProbeTimeout(t.Context(), call); err != nil {
			t.Error(err)
		}
	})
}
