package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// byteSize is a flag value for a size in bytes, written as 256MiB or as a plain number.
type byteSize uint64

var byteUnits = []struct {
	suffix string
	factor uint64
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1}, {"", 1}}

// String uses the largest unit that divides the size evenly.
func (b *byteSize) String() string {
	for _, unit := range byteUnits[:4] {
		if n := uint64(*b); n > 0 && n%unit.factor == 0 {
			return strconv.FormatUint(n/unit.factor, 10) + unit.suffix
		}
	}
	return strconv.FormatUint(uint64(*b), 10)
}

// Set also accepts 4Gi and 4gib. It rejects 4G and 4GB, which are ambiguous: some tools read them
// as powers of ten and others as powers of two.
func (b *byteSize) Set(text string) error {
	written := strings.ToLower(strings.Join(strings.Fields(text), ""))
	digits := strings.TrimRight(written, "abcdefghijklmnopqrstuvwxyz")
	suffix := strings.TrimSuffix(written[len(digits):], "b")
	for _, unit := range byteUnits {
		known := strings.TrimSuffix(strings.ToLower(unit.suffix), "b")
		if suffix != known && suffix+"i" != known {
			continue
		}
		n, err := strconv.ParseUint(digits, 10, 64)
		if err == nil && suffix == known && n <= math.MaxUint64/unit.factor {
			*b = byteSize(n * unit.factor)
			return nil
		}
		if part, err := strconv.ParseFloat(digits, 64); err == nil && part > 0 && part < 1<<20 {
			meant := byteSize(part * float64(unit.factor))
			return fmt.Errorf("%q is not a valid size: write %v", text, &meant)
		}
		break
	}
	return fmt.Errorf("%q is not a valid size: write, for example, 268435456 or 256MiB", text)
}

func (b *byteSize) Type() string { return "bytes" }

// ParseBytes parses a size as the settings of a node do.
func ParseBytes(text string) (uint64, error) {
	var size byteSize
	err := size.Set(text)
	return uint64(size), err
}
