//go:build !linux

package main

import "os/exec"

func asPostgres(*exec.Cmd) error             { return nil }
func giveToPostgres(string, ...string) error { return nil }
