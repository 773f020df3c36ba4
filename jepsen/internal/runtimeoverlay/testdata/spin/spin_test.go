// Package spin has loops that never block. The tests of runtimeoverlay build it with the overlay.
package spin

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"
)

// simulate runs body without random yields, as a quarter of all seeds do.
func simulate(t *testing.T, body func()) {
	debug.SetGCPercent(-1)
	runtime.StartSimulation(1, int64(time.Minute))
	synctest.Test(t, func(*testing.T) { body() })
}

func spinUntil(done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		default:
		}
	}
}

// The rounds together exceed simMaxOperations, so the test fails unless each instant has its own count.
func TestWaitForGoroutine(t *testing.T) {
	simulate(t, func() {
		for range 50 {
			done := make(chan struct{})
			go close(done)
			spinUntil(done)
			time.Sleep(time.Second)
		}
	})
}

func TestWaitForSleeper(t *testing.T) {
	simulate(t, func() {
		done, signal := make(chan struct{}), make(chan struct{}, 1)
		go func() {
			signal <- struct{}{}
			close(done)
		}()
		runtime.SetSimulationYields(0, 1, uint64(time.Second))
		synctest.Wait()
		runtime.SetSimulationYields(0, 0, 0)
		spinUntil(done)
	})
}

func closeAfterSleep(done chan<- struct{}) {
	time.Sleep(time.Second)
	close(done)
}

func TestWaitForClock(t *testing.T) {
	simulate(t, func() {
		done := make(chan struct{})
		go closeAfterSleep(done)
		spinUntil(done)
	})
}
