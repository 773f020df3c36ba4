package pgtest

import "os/exec"

func dropRoot(*exec.Cmd) {}
