package queuecmd

import (
	"cmp"
	"errors"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// capFlag sets one cap of a share. It rejects 0, which the API takes for no cap, and a user for the
// opposite.
func capFlag(target **uint64, parse func(string) (uint64, error)) *cmdline.Field {
	return &cmdline.Field{Kind: cmdline.KindText, Parse: func(text string) error {
		if text == noBound {
			*target = new(uint64)
			return nil
		}
		most, err := parse(text)
		if err == nil && most == 0 {
			return errors.New("expected at least 1, or none")
		}
		*target = &most
		return err
	}}
}

func parseCount(text string) (uint64, error) {
	count, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, errors.New("expected a number such as 10000, or none")
	}
	return count, nil
}

func hasShare(r registry.LimitRecord) bool {
	return r.Limit != nil && (r.Limit.Unfinished != nil || r.Limit.Bytes != nil)
}

// shareUsage returns the used fraction of the cap that a key is closest to, or 0 if it has none.
func shareUsage(r registry.LimitRecord) float64 {
	fraction := func(used uint64, most *uint64) float64 {
		if most == nil || *most == 0 {
			return 0
		}
		return float64(used) / float64(*most)
	}
	limit := cmp.Or(r.Limit, new(registry.Limit))
	return max(fraction(r.Unfinished, limit.Unfinished), fraction(r.Bytes, limit.Bytes))
}

// shareCells returns the columns UNFINISHED and BYTES, each as the usage and the cap, if any.
func shareCells(r registry.LimitRecord) []string {
	cell := func(used uint64, most *uint64, format func(uint64) string) string {
		text := format(used)
		if r.Each {
			text = "-"
		}
		switch {
		case most == nil:
			return text
		case *most == 0:
			return text + "/" + noBound
		}
		return text + "/" + format(*most)
	}
	limit := cmp.Or(r.Limit, new(registry.Limit))
	return []string{cell(r.Unfinished, limit.Unfinished, ui.Number), cell(r.Bytes, limit.Bytes, sizeText)}
}

// sizeText rounds a size to one decimal, such as "1.5MiB".
func sizeText(bytes uint64) string {
	size, units := float64(bytes), []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for size >= 1024 && len(units) > 1 {
		size /= 1024
		units = units[1:]
	}
	return strings.TrimSuffix(strconv.FormatFloat(size, 'f', 1, 64), ".0") + units[0]
}
