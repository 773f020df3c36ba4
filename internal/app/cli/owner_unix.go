//go:build unix

package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// asOwner runs a function that writes into a folder. If root runs this program, the
// function has the rights of the folder's owner: the service that the folder belongs to
// has to read the files. A folder that is not there yet gets the owner of the one above.
func asOwner(dir string, write func() error) error {
	return rights{os.Getuid(), become}.asOwner(dir, write)
}

// rights are those of this process. Tests have some of their own.
type rights struct {
	user   int
	become func(user, group int) error
}

func (r rights) asOwner(dir string, write func() error) error {
	user, group := ownerOf(dir)
	if r.user != 0 || user == 0 {
		return write()
	}
	if err := r.become(user, group); err != nil {
		return fmt.Errorf("%s belongs to the user %d, and this program cannot write as that user: %w", dir, user, err)
	}
	err := write()
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w. The user %d, to whom the folder belongs, must own its files (chown -R %d:%d %s) and be able to enter the folders above it", err, user, user, group, dir)
	}
	return errors.Join(err, r.become(0, os.Getgid()))
}

// ownerOf returns whom a folder belongs to, or the first one above it that is there.
func ownerOf(dir string) (user, group int) {
	for {
		info, err := os.Stat(dir)
		if err == nil {
			owner := info.Sys().(*syscall.Stat_t)
			return int(owner.Uid), int(owner.Gid)
		}
		above := filepath.Dir(dir)
		if above == dir || !errors.Is(err, fs.ErrNotExist) {
			return 0, 0 // whoever writes there will say what is wrong
		}
		dir = above
	}
}

// become changes the rights of all threads. Only root may change the group, so that root
// gives up his own rights last, and takes them back first.
func become(user, group int) error {
	if user == 0 {
		return errors.Join(syscall.Setreuid(-1, user), syscall.Setregid(-1, group))
	}
	if err := syscall.Setregid(-1, group); err != nil {
		return err
	}
	return syscall.Setreuid(-1, user)
}
