//go:build unix

package certs

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

func TestPairsOverwriteNothing(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "c.pem"), filepath.Join(dir, "k.pem")
	pair := newAuthority(t).Pair()
	for _, taken := range []string{cert, key} {
		write(t, taken, []byte("mine"))
		if err := pair.Create(cert, key); !errors.Is(err, os.ErrExist) {
			t.Errorf("with %s there: %v", taken, err)
		}
		entries, _ := os.ReadDir(dir)
		if content, err := os.ReadFile(taken); string(content) != "mine" || len(entries) != 1 {
			t.Errorf("%s has %q, %v, and the folder %v", taken, content, err, entries)
		}
		if err := os.Remove(taken); err != nil {
			t.Fatal(err)
		}
	}
	if err := pair.Create(cert, key); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(key); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key has %v, %v", info.Mode(), err)
	}
	if _, err := OpenAuthority(cert, key); err != nil {
		t.Error(err)
	}
}

func TestASourceIsSafeForConcurrentUse(t *testing.T) {
	f := newFolder(t)
	files := f.files(Subject{"n1", RoleNode})
	s := open(t, files)
	done := make(chan struct{})
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for last := uint64(0); ; {
				select {
				case <-done:
					return
				default:
				}
				s.lookAgain()
				if g := s.Generation(); g < last || s.Certificate() == nil {
					t.Errorf("generation %d follows %d", g, last)
					return
				} else {
					last = g
				}
			}
		})
	}
	for range 10 {
		if err := issue(t, f.Authority, Subject{"n1", RoleNode}, DefaultLife).Replace(files.Cert, files.Key); err != nil {
			t.Error(err)
		}
	}
	close(done)
	readers.Wait()
	s.lookAgain()
	if s.Generation() < 2 {
		t.Error("no change was noticed")
	}
}
