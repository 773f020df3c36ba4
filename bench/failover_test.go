package main

import (
	"os"
	"strings"
	"testing"
	"time"
)

func TestAShortComparisonOfFailovers(t *testing.T) {
	var out strings.Builder
	o := failoverOptions{
		comparisonOptions: comparisonOptions{disks: []string{os.TempDir()}, only: []string{"holdfast", "etcd"}, rounds: 1},
		roundTrip:         2 * time.Millisecond,
	}
	if err := compareFailovers(t.Context(), &o, &out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"| Holdfast / etcd |", "with 2ms added", stallRow, decileRow, fastRow} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the tables lack %q:\n%s", want, out.String())
		}
	}
}
