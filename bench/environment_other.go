//go:build !linux

package main

import (
	"context"
	"errors"
)

func (e environment) runChild(context.Context) error {
	if e.syncDelay > 0 {
		return errors.New("--sync-delay needs Linux")
	}
	return errors.New("only Linux can block Restate's update check: pass --allow-update-check, or leave restate out of --only")
}

func enableLoopback() error { return errors.ErrUnsupported }
