package main

import (
	"os"
	"os/exec"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// daemon is a server process that writes its output to a log file.
type daemon struct {
	command []string
	log     string
	running *exec.Cmd
}

func (d *daemon) start() error {
	log, err := os.OpenFile(d.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child process has its own descriptor
	d.running = exec.Command(d.command[0], d.command[1:]...)
	d.running.Stdout, d.running.Stderr = log, log
	return localcluster.Spawn(d.running)
}

func (d *daemon) kill() {
	if d.running != nil && d.running.Process != nil {
		_ = d.running.Process.Kill() // it may have exited already
		_ = d.running.Wait()         // it was killed
	}
	d.running = nil
}
