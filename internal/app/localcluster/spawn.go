package localcluster

import (
	"os/exec"
	"runtime"
	"sync"
)

// Spawn starts a child process that, on Linux, dies with this one. It overwrites SysProcAttr. All
// children are started from one locked thread, because the kernel sends the parent-death signal
// when the spawning thread exits, and the Go runtime may terminate threads.
func Spawn(command *exec.Cmd) error {
	command.SysProcAttr = childAttributes()
	done := make(chan error, 1)
	spawner() <- func() { done <- command.Start() }
	return <-done
}

var spawner = sync.OnceValue(func() chan<- func() {
	calls := make(chan func())
	go func() {
		runtime.LockOSThread()
		for call := range calls {
			call()
		}
	}()
	return calls
})
