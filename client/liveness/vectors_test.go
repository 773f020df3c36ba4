//go:build unix

package liveness

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// vector is a case of testdata/vectors.json, which the SDKs test too. The file explains its form.
type vector struct {
	Name         string
	Files, Links map[string]*string
	Machine      string
	PID          uint32
	KernelPIDs   []uint32 `json:"kernel_pids"`

	Self, Holder, Claimant registry.LeaseOwnerLiveness
	Verdict                registry.HolderVerdict
}

func (v vector) host(t *testing.T, base vector) host {
	t.Helper()
	known := base.KernelPIDs
	if v.KernelPIDs != nil {
		known = v.KernelPIDs
	}
	h := host{
		root: t.TempDir(), name: cmp.Or(v.Machine, base.Machine), pid: cmp.Or(v.PID, base.PID),
		gone: func(pid uint32) bool { return !slices.Contains(known, pid) },
	}
	create := func(entries, changes map[string]*string, write func(text, path string) error) {
		entries = maps.Clone(entries)
		maps.Copy(entries, changes)
		for name, text := range entries {
			if text == nil {
				continue
			}
			path := filepath.Join(h.root, name)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := write(*text, path); err != nil {
				t.Fatal(err)
			}
		}
	}
	create(base.Files, v.Files, func(text, path string) error { return os.WriteFile(path, []byte(text), 0o600) })
	create(base.Links, v.Links, os.Symlink)
	return h
}

func TestVectors(t *testing.T) {
	text, err := os.ReadFile("testdata/vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Base                 vector
		Identities, Verdicts []vector
	}
	if err := json.Unmarshal(text, &vectors); err != nil {
		t.Fatal(err)
	}
	if len(vectors.Identities) == 0 || len(vectors.Verdicts) == 0 {
		t.Fatal("a list of vectors is empty")
	}
	for _, v := range vectors.Identities {
		t.Run(v.Name, func(t *testing.T) {
			if got := v.host(t, vectors.Base).self(); got != v.Self {
				t.Errorf("got %+v, want %+v", got, v.Self)
			}
		})
	}
	for _, v := range vectors.Verdicts {
		t.Run(v.Name, func(t *testing.T) {
			if got := v.host(t, vectors.Base).judge(v.Holder, v.Claimant); got.Verdict != v.Verdict {
				t.Errorf("got %s (%s), want %s", got.Verdict, got.Reason, v.Verdict)
			}
		})
	}
}
