package registrytest_test

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/registry/registrytest"
)

// A conformance test takes a few lines. This one tests the in-memory registry.
func ExampleRun() {
	testConformance := func(t *testing.T) {
		registrytest.Run(t, func(*testing.T) registrytest.Harness {
			return registrytest.Harness{Registry: memory.New(), Tier: registry.TierInline}
		})
	}
	_ = testConformance // go test runs it if it is declared as TestConformance
}

// The list of checks reads as a summary of the spec.
func ExampleChecks() {
	for _, check := range registrytest.Checks() {
		if check.Topic == "Abandon" {
			fmt.Println(check.Name)
		}
	}
	// Output:
	// a request is stored as it is sent, for any disposition
	// the first request stays
	// an ended process takes no other request, even with one there
	// an unknown process takes no request
}
