//go:build unix

// Package fileowner lets a command that runs as root write files that a service can read.
package fileowner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// AsOwner calls write, which writes into dir. When running as root it does so as the directory's
// owner, so that the service can read the files. If dir does not exist yet, the owner of its nearest
// existing ancestor is used.
func AsOwner(dir string, write func() error) error {
	return identity{os.Getuid(), become}.asOwner(dir, write)
}

// identity is the user ID of this process and a way to switch it. Tests substitute their own.
type identity struct {
	user   int
	become func(user, group int) error
}

func (id identity) asOwner(dir string, write func() error) error {
	user, group := ownerOf(dir)
	if id.user != 0 || user == 0 {
		return write()
	}
	if err := id.become(user, group); err != nil {
		return fmt.Errorf("%s is owned by user %d, and switching to that user failed: %w", dir, user, err)
	}
	err := write()
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; user %d owns the directory, and must also own its files (chown -R %d:%d %s) and be able to enter its parent directories", err, user, user, group, rules.ShellOperand(dir))
	}
	return errors.Join(err, id.become(0, os.Getgid()))
}

// ownerOf returns the owner of dir, or of its nearest existing ancestor.
func ownerOf(dir string) (user, group int) {
	for {
		info, err := os.Stat(dir)
		if err == nil {
			owner := info.Sys().(*syscall.Stat_t)
			return int(owner.Uid), int(owner.Gid)
		}
		parent := filepath.Dir(dir)
		if parent == dir || !errors.Is(err, fs.ErrNotExist) {
			return 0, 0 // the write will report the problem
		}
		dir = parent
	}
}

// become sets the effective user and group of all threads. Only root may change the group, so the
// user is changed last when dropping privileges, and first when regaining them.
func become(user, group int) error {
	if user == 0 {
		return errors.Join(syscall.Setreuid(-1, user), syscall.Setregid(-1, group))
	}
	if err := syscall.Setregid(-1, group); err != nil {
		return err
	}
	return syscall.Setreuid(-1, user)
}
