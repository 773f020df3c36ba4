package cli

import (
	"testing"
)

func TestGCPercent_BoundsGarbage(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		liveBytes uint64
		want      int
	}{{0, 400}, {20 * mb, 400}, {256 * mb, 125}, {1024 * mb, 33}, {8192 * mb, 33}} {
		if got := gcPercent(c.liveBytes); got != c.want {
			t.Errorf("%d MB live: %d %%, want %d %%", c.liveBytes/mb, got, c.want)
		}
	}
}
