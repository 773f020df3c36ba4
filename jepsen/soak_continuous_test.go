//go:build slow

package main

import (
	"strings"
	"testing"
)

func TestSoak_RejectsFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"--continuous --each 1m":        "--each does not apply",
		"--continuous --nemesis kill":   "--nemesis does not apply",
		"--continuous --tls=false":      "--tls does not apply",
		"--rate 5":                      "--rate requires --continuous",
		"--plant-leak":                  "--plant-leak requires --continuous",
		"--continuous --rate 0":         "--rate must be",
		"--continuous --time 169h":      "--time must be",
		"--continuous --warm-up -1s":    "--warm-up must",
		"--continuous --fault-every 1s": "--fault-every must be",
	} {
		code, _, stderr := jepsen(t, strings.Fields("soak "+flags)...)
		if code != 2 || !strings.Contains(stderr, want) {
			t.Errorf("soak %s exited with %d and %q, want 2 and %q", flags, code, stderr, want)
		}
	}
}
