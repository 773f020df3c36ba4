// Package e2e holds the end-to-end tests, which run real node processes. They need the build tag "slow".
//
// Those named TestStoredData open what each release has stored, and build no release. Those named
// TestPreviousRelease and TestOlderRelease build one from the git history.
package e2e
