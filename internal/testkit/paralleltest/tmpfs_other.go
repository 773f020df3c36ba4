//go:build !linux

package paralleltest

func useMemory() (remove func(), err error) { return func() {}, nil }
