//go:build !race

package simtime

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
)

func TestTest_BootClockFollowsSimulatedTime(t *testing.T) {
	outside := bootclock.Now()
	Test(t, func(t *testing.T) {
		before := bootclock.Now()
		time.Sleep(time.Hour)
		if after := bootclock.Now(); before < outside || after != before+time.Hour {
			t.Errorf("the boot clock read %v outside the test, %v inside, and %v an hour later", outside, before, after)
		}
	})
}
