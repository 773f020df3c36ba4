package cluster

import "testing"

// TestFirstNumber_ExceedsAllIssuedNumbers simulates clusters that issue up to a million numbers
// per second, from bootstrap to loss.
func TestFirstNumber_ExceedsAllIssuedNumbers(t *testing.T) {
	const now = beginning2025Ms + 500*dayMs
	for _, c := range []struct {
		name        string
		held, floor uint64
		// given is the highest number that the old cluster may have issued.
		given uint64
	}{
		{name: "an old cluster that counted from 1", held: 1_000_000, given: 1000 * 500 * dayMs},
		{name: "one that began by the clock a month ago", held: numbersPerMs * (now - 30*dayMs), given: numbersPerMs*(now-30*dayMs) + 1000*30*dayMs},
		{name: "one that began an hour ago", held: numbersPerMs * (now - 3_600_000), given: numbersPerMs*(now-3_600_000) + 1000*3_600_000},
		{name: "one that began above the clock", held: 4e15, given: 4e15 + 1000*500*dayMs},
		{name: "a floor above all", held: 5, floor: 5e15, given: 5e15 - 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			first, err := firstNumber(now, c.held, c.floor)
			if err != nil || first <= c.given || first < c.floor {
				t.Errorf("first is %d (%v), and %d was given", first, err, c.given)
			}
		})
	}
	t.Run("impossible ones are refused", func(t *testing.T) {
		for _, c := range [][3]uint64{{beginning2025Ms - 1, 0, 0}, {now, 1 << 53, 0}, {now, 0, 1 << 53}} {
			if first, err := firstNumber(c[0], c[1], c[2]); err == nil {
				t.Errorf("%v gave %d", c, first)
			}
		}
	})
}
