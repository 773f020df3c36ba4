package soak

import (
	"errors"
	"io"
	"runtime"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/sdkload"
)

// Options configures a run.
type Options struct {
	// Time is the duration of the run, including WarmUp.
	Time       time.Duration `json:"time_ns"`
	WarmUp     time.Duration `json:"warm_up_ns"`
	FaultEvery time.Duration `json:"fault_every_ns"`
	// Rate is in workflows per second.
	Rate      int    `json:"rate"`
	Seed      uint64 `json:"seed"`
	PlantLeak bool   `json:"plant_leak"`
	// Dir is the absolute path of the output directory, which must be empty.
	Dir      string    `json:"-"`
	Progress io.Writer `json:"-"`
}

// Check returns why a run with these options is not possible on this machine.
func (o Options) Check() error {
	switch {
	case o.Time <= 0 || o.Time > 168*time.Hour:
		return errors.New("--time must be positive and at most 168h, for example 20m")
	case o.WarmUp < 0:
		return errors.New("--warm-up must not be negative")
	case o.FaultEvery < time.Minute:
		return errors.New("--fault-every must be at least 1m")
	case o.Rate < 1 || o.Rate > 20:
		return errors.New("--rate must be between 1 and 20")
	case runtime.GOOS != "linux":
		return errors.New("--continuous reads /proc: run it on Linux")
	}
	return sdkload.CheckSoakTools()
}
