package jobs_test

import (
	"bytes"
	"errors"
	"regexp"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

func TestNew_IDsSortByTimeAndKeepTheirShape(t *testing.T) {
	shape, last := regexp.MustCompile(`^mail-[A-Z2-7]{26}$`), ""
	for ms := uint64(1); ms < 1<<45; ms += 1 + ms/100 {
		id := jobs.New("mail", nil, ms).ID
		if id <= last || !shape.MatchString(id) || id == jobs.New("mail", nil, ms).ID {
			t.Fatalf("at %d ms: %q after %q", ms, id, last)
		}
		last = id
	}
}

func TestValidate_AgreesWithARegistry(t *testing.T) {
	large := append(bytes.Repeat([]byte(" "), registry.MaxJSONBytes), '1')
	for name, test := range map[string]struct {
		input   string
		options jobs.Options
		want    error
	}{
		"defaults":              {input: "1"},
		"large input":           {input: string(large)},
		"large input, bad ID":   {string(large), jobs.Options{ID: new(" ")}, registry.ErrInvalidArgument},
		"malformed input":       {"{", jobs.Options{}, registry.ErrInvalidArgument},
		"empty serial key":      {"1", jobs.Options{Serial: new(registry.SerialKey)}, registry.ErrInvalidArgument},
		"unique with debounce":  {"1", jobs.Options{Unique: &registry.UniqueKey{Key: "k"}, Debounce: &registry.DebounceKey{Key: "k", PeriodMs: 1}}, registry.ErrInvalidArgument},
		"priority over the cap": {"1", jobs.Options{Priority: new(uint8(registry.MaxPriority + 1))}, registry.ErrInvalidArgument},
	} {
		t.Run(name, func(t *testing.T) {
			job := jobs.New("kind", registry.JSON(test.input), 1)
			test.options.Apply(&job)
			if err := jobs.Validate(job); !errors.Is(err, test.want) {
				t.Errorf("Validate: got %v, want %v", err, test.want)
			}
			if _, err := jobs.Submit(t.Context(), memory.New(), job); !errors.Is(err, test.want) {
				t.Errorf("Submit: got %v, want %v", err, test.want)
			}
		})
	}
}
