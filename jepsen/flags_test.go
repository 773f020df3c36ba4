//go:build slow

package main

import (
	"io"
	"strings"
	"testing"
)

func TestIntegerFlagsAreDecimal(t *testing.T) {
	// 09 is not a valid octal number.
	var stderr strings.Builder
	if code := execute(t.Context(), []string{"run", "--seed", "09", "--help"}, io.Discard, &stderr); code != 0 {
		t.Errorf("exit code %d: %s", code, stderr.String())
	}
}
