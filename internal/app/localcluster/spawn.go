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
	spawner.start.Do(func() {
		spawner.requests = make(chan spawnRequest)
		go func() {
			runtime.LockOSThread()
			for request := range spawner.requests {
				request.done <- request.command.Start()
			}
		}()
	})
	done := make(chan error, 1)
	spawner.requests <- spawnRequest{command, done}
	return <-done
}

type spawnRequest struct {
	command *exec.Cmd
	done    chan error
}

var spawner struct {
	start    sync.Once
	requests chan spawnRequest
}
