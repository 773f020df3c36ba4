package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// runChild repeats this process's command line in the environment.
func (e environment) runChild(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	child := exec.CommandContext(ctx, self, os.Args[1:]...)
	child.Env = append(os.Environ(), childVariable+"=1")
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	// SIGTERM lets the child stop its servers.
	child.Cancel = func() error { return child.Process.Signal(syscall.SIGTERM) }
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if e.isolated {
		// The child builds Holdfast, and cannot download its dependencies.
		if err := build(ctx, os.DevNull, "./cmd/holdfast", "-C", ".."); err != nil {
			return err
		}
		isolate(child.SysProcAttr)
	}
	// The sync delay and the parent-death signal belong to the thread that starts the child.
	runtime.LockOSThread()
	if e.syncDelay > 0 {
		if err := delaySyncs(e.syncDelay); err != nil {
			return fmt.Errorf("--sync-delay: %w", err)
		}
	}
	err = child.Start()
	if err != nil && e.isolated {
		return fmt.Errorf("create a network namespace (--allow-update-check does without one): %w", err)
	}
	if err != nil {
		return err
	}
	return child.Wait()
}

// isolate gives a child its own network. Users other than root need a user namespace for that.
func isolate(child *syscall.SysProcAttr) {
	child.Cloneflags = syscall.CLONE_NEWNET
	if uid, gid := os.Geteuid(), os.Getegid(); uid != 0 {
		child.Cloneflags |= syscall.CLONE_NEWUSER
		child.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		child.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
		child.AmbientCaps = []uintptr{unix.CAP_NET_ADMIN}
	}
}

// enableLoopback brings up the loopback interface, which is down in a new network namespace.
func enableLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return os.NewSyscallError("enable the loopback interface", unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request))
}
