package paralleltest

import "testing"

// Chromium aborts all requests in flight when a network interface of the machine appears or
// disappears. A lock keeps browser tests apart from the tests that create interfaces.

// NeedsStableNetwork blocks while a test in any package changes the network interfaces, and keeps
// such tests waiting until t finishes.
func NeedsStableNetwork(t testing.TB) { lockNetwork(t, false) }

// ChangesNetwork blocks until no test in any package needs a stable network, and keeps such tests
// waiting until t finishes.
func ChangesNetwork(t testing.TB) { lockNetwork(t, true) }

func lockNetwork(t testing.TB, exclusive bool) {
	t.Helper()
	file := openLock(t, "network")
	t.Cleanup(func() { file.Close() })
	if err := lockFile(file, exclusive); err != nil {
		t.Fatal(err)
	}
}
