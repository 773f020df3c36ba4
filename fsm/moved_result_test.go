package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestMovedResult_OutlivesItsProcess(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.must(work("p", "job", registry.Rerunnable))
	moved := largeStep("p", "moved", r.upload("moved"))
	moved.Moved = true
	r.must(moved)
	r.must(largeStep("p", "uploaded", r.upload("uploaded")))
	finds := func(hash string, expected bool) {
		t.Helper()
		for _, r := range []*rig{r, r.replica()} {
			r.m.Read(func(v View) {
				_, found := v.MovedResult("p", hash)
				want(t, "whether "+hash+" is found", found, expected)
			})
		}
	}
	finds("moved", true)
	finds("uploaded", false)

	// The archive may have yet to read a deleted process.
	r.must(completion("p", success("1")))
	r.prune(never)
	r.owns("")
	finds("moved", true)
	finds("another", false)
	finds("uploaded", false)

	r.must(&ForgetValues{IDs: []string{"moved"}, BeforeMs: 1 << 60})
	finds("moved", false)
}
