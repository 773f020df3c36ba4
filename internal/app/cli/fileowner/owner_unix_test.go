//go:build unix

package fileowner

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestAsOwner_OnlyRootSwitchesUser(t *testing.T) {
	dir := t.TempDir()
	if os.Getuid() == 0 {
		const nobody = 65534
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	user, group := ownerOf(dir)
	var steps []string
	step := func(format string, args ...any) error {
		steps = append(steps, fmt.Sprintf(format, args...))
		return nil
	}
	become := func(user, group int) error { return step("become %d:%d", user, group) }
	write := func() error { return step("write") }
	for who, want := range map[int][]string{
		0:    {fmt.Sprintf("become %d:%d", user, group), "write", fmt.Sprintf("become 0:%d", os.Getgid())},
		1000: {"write"},
	} {
		steps = nil
		if err := (identity{who, become}).asOwner(filepath.Join(dir, "not", "there"), write); err != nil || !slices.Equal(steps, want) {
			t.Errorf("user %d: %v, %v, want %v", who, steps, err, want)
		}
	}
}
