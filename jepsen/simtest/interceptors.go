package simtest

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
)

// errLost is what Raft sees of a lost message.
var errLost = errors.New("the message was lost")

// maxHold is how long Raft waits for a response.
const maxHold = 10 * time.Second

// interceptors delay and drop single Raft messages, which the network cannot do, because it sees only TLS.
// Writes to disk and events pass through interceptors of their own.
type interceptors[T any] struct {
	mu     sync.Mutex
	active []*func(T) error
}

// intercept calls f for every message until remove is called. f delays the message by blocking, and
// drops it by returning an error.
func (i *interceptors[T]) intercept(f func(T) error) (remove func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.active = append(slices.Clone(i.active), &f)
	return func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.active = slices.DeleteFunc(slices.Clone(i.active), func(other *func(T) error) bool { return other == &f })
	}
}

// drop loses the matching messages until stop is called.
func (i *interceptors[T]) drop(matches func(T) bool) (stop func()) {
	return i.intercept(func(m T) error {
		if !matches(m) {
			return nil
		}
		time.Sleep(simnet.MaxLatency)
		return errLost
	})
}

// hold delays the matching messages until release is called, which may happen more than once.
func (i *interceptors[T]) hold(matches func(T) bool) (release func()) {
	released := make(chan struct{})
	remove := i.intercept(func(m T) error {
		if !matches(m) {
			return nil
		}
		select {
		case <-released:
			return nil
		case <-time.After(maxHold):
			return errLost
		}
	})
	return sync.OnceFunc(func() {
		remove()
		close(released)
	})
}

func (i *interceptors[T]) pass(m T) error {
	i.mu.Lock()
	active := i.active
	i.mu.Unlock()
	for _, f := range active {
		if err := (*f)(m); err != nil {
			return err
		}
	}
	return nil
}
