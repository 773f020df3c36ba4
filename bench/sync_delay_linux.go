package main

import (
	"fmt"
	"log"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// delaySyncs delays every fsync and fdatasync of the processes that the calling thread starts, and of
// their descendants. Concurrent syncs wait concurrently. It needs Linux 5.19.
//
// A seccomp filter reports these two calls to this process, which lets each proceed after the delay:
// see seccomp_unotify(2). strace can inject a delay too, but even with --seccomp-bpf it stops a new
// thread at every system call until the thread's first sync, which slows down all networking.
func delaySyncs(delay time.Duration) error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	// SPEC_ALLOW avoids mitigations that would slow the processes down. WAIT_KILLABLE_RECV keeps a
	// signal from restarting the delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter: %w", errno)
	}
	// Goroutines that block in system calls must not have to wait for each other's processor.
	runtime.GOMAXPROCS(4)
	waiting := make(chan delayedSync, 1024)
	go receiveSyncs(listener, delay, waiting)
	go resumeSyncs(listener, waiting)
	return nil
}

type delayedSync struct {
	id  uint64
	due time.Time
}

func receiveSyncs(listener uintptr, delay time.Duration, waiting chan<- delayedSync) {
	for {
		var notification struct { // struct seccomp_notif
			id uint64
			_  [72]byte
		}
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&notification))); errno {
		case 0:
			waiting <- delayedSync{notification.id, time.Now().Add(delay)}
		case unix.EINTR, unix.ENOENT: // this call or the sync was interrupted
		default:
			log.Fatalf("--sync-delay: %v", errno)
		}
	}
}

func resumeSyncs(listener uintptr, waiting <-chan delayedSync) {
	for s := range waiting {
		// time.Sleep can be a millisecond late.
		for left := time.Until(s.due); left > 0; left = time.Until(s.due) {
			timeout := unix.NsecToTimespec(left.Nanoseconds())
			_ = unix.Nanosleep(&timeout, nil) // the loop handles an interruption
		}
		response := struct { // struct seccomp_notif_resp
			id    uint64
			_     [12]byte
			flags uint32
		}{id: s.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		// Any other error means that the process was killed meanwhile.
		for errno := unix.EINTR; errno == unix.EINTR; {
			_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
		}
	}
}
