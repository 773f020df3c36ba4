//go:build slow

package queuecmd

import (
	"testing"
)

func FuzzParseRate(f *testing.F) {
	for _, seed := range []string{"600/1m", "10 / s", "1/day", "5/1h30m", "3/10m0.5s", "none", "0/1m", "1/-1s", "1/1ns", "/"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		starts, perMs, err := parseRate(text)
		if err != nil || text == noBound {
			return
		}
		if again, againMs, err := parseRate(rateText(starts, perMs)); err != nil || again != starts || againMs != perMs {
			t.Errorf("%q is shown as %q, which reads as %d in %d ms: %v", text, rateText(starts, perMs), again, againMs, err)
		}
	})
}
