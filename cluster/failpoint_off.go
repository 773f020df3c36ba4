//go:build !failpoints

package cluster

// failpoints reports whether this build supports fault injection.
const failpoints = false

// failpoint is a no-op without the failpoints build tag.
func failpoint(string) {}

// testConfig is a no-op without the failpoints build tag.
func testConfig(*Config) {}

// testStore returns s unchanged without the failpoints build tag.
func testStore(s store) store { return s }
