// Package ci tests the scripts in .ci with fake binaries. It has no code of its own.
package ci
