package s3test

import "syscall"

// sysProcAttr stops the server even if the test binary is killed.
func sysProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
