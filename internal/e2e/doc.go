// Package e2e holds the end-to-end tests that crash real node processes at failpoints, or run them
// together with released binaries and their data. The tests need the build tag "slow".
package e2e
