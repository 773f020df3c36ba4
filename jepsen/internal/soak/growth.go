package soak

import (
	"fmt"
	"math"
	"slices"
)

// minSamples gives each quarter three samples, so that one outlier cannot be its median.
const minSamples = 12

// maxCacheRise is the most that a filling cache can explain, in multiples of the tolerance.
const maxCacheRise = 10

// tolerance returns the rise of a measure that pools and caches can explain.
func tolerance(measure string) float64 {
	switch measure {
	case liveHeap, dataDir:
		return 2 << 20
	case stepRows:
		return 500
	}
	return 20
}

// grows reports whether a series of at least minSamples values shows a leak.
func grows(values []float64, tolerance float64) bool {
	first, second, last := quarter(values, 0), quarter(values, 1), quarter(values, 3)
	// The quarters of a sawtooth overlap.
	if quantile(last, 0.25)-quantile(first, 0.75) <= tolerance {
		return false
	}
	// A bounded cache levels off, whereas a steady leak has two thirds of its rise still to come.
	wholeRise := median(last) - median(first)
	lateRise := median(last) - median(second)
	return lateRise >= wholeRise/4 || wholeRise > maxCacheRise*tolerance
}

func quarter[T any](values []T, index int) []T {
	return values[len(values)*index/4 : len(values)*(index+1)/4]
}

func median(values []float64) float64 { return quantile(values, 0.5) }

// quantile uses the nearest rank. values must not be empty.
func quantile(values []float64, q float64) float64 {
	rank := int(math.Ceil(q * float64(len(values))))
	return slices.Sorted(slices.Values(values))[rank-1]
}

func format(measure string, value float64) string {
	if measure == liveHeap || measure == dataDir {
		return fmt.Sprintf("%.1f MiB", value/(1<<20))
	}
	return fmt.Sprintf("%.0f", value)
}
