package health

import (
	"testing"
	"time"
)

// TestGrowth_ForecastsFullState checks that the forecast uses only the last day's samples.
func TestGrowth_ForecastsFullState(t *testing.T) {
	begin := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		seen time.Duration
		size func(hours float64) float64
		// want is the number of hours after the last sample; 0 means no forecast.
		want float64
	}{
		"too short a time":      {50 * time.Minute, func(h float64) float64 { return 100 * h }, 0},
		"a steady pace":         {10 * time.Hour, func(h float64) float64 { return 100 * h }, 90},
		"it stands still":       {10 * time.Hour, func(float64) float64 { return 5000 }, 0},
		"it shrinks":            {10 * time.Hour, func(h float64) float64 { return 5000 - h }, 0},
		"it is full":            {10 * time.Hour, func(h float64) float64 { return 10_000 + h }, 0},
		"only the last day":     {48 * time.Hour, func(h float64) float64 { return 4000 + 10*max(0, h-24) }, 576},
		"a pace that is tiny":   {10 * time.Hour, func(h float64) float64 { return min(1, h) }, 99_990},
		"nobody has looked yet": {0, func(float64) float64 { return 1 }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var g Growth
			for past := time.Duration(0); past <= c.seen; past += time.Minute {
				g.Record(begin.Add(past), uint64(c.size(past.Hours())))
			}
			var got float64
			if ms := g.FullAtMs(10_000); ms > 0 {
				got = time.UnixMilli(int64(ms)).Sub(begin.Add(c.seen)).Hours()
			}
			if got < 0.99*c.want || got > 1.01*c.want || len(g.sizes) > 146 {
				t.Errorf("full in %v hours, want %v, out of %d sizes", got, c.want, len(g.sizes))
			}
		})
	}
}
