package cli

import "golang.org/x/sys/unix"

// disableCoreDumps keeps payloads and credentials out of core files. Unlike a core limit of 0, this
// setting also binds a handler such as systemd-coredump, and supervised commands do not inherit it.
func disableCoreDumps() {
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // only a sandbox could reject it
}
