package valuecheck

import (
	"reflect"
	"sync"
	"testing"
)

// Only the race detector sees a failure.
func TestChangeBetween_ReadsNoFieldThatALockGuards(t *testing.T) {
	type account struct {
		Name  string
		mu    sync.Mutex
		reads int
	}
	shared := &account{Name: "ann"}
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() {
		shared.mu.Lock()
		defer shared.mu.Unlock()
		shared.reads++
	})
	if found := changeBetween(reflect.ValueOf(shared), reflect.ValueOf(&account{Name: "ann"})); found != nil {
		t.Errorf("got %+v, want no change", found)
	}
}
