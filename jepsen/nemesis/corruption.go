package nemesis

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// corruptTimeout is how long a node with a corrupt file may take to become ready or exit.
const corruptTimeout = 10 * time.Second

// drawCorrupt corrupts a file of one stopped node. The node must either exit or start with the
// correct state, which the final comparison of the replicas verifies. A node that exits gets its
// intact files back. Only one node is corrupted at a time, so a majority has all data.
func drawCorrupt(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	struck := nodes[random.IntN(len(nodes))]
	seed := random.Uint64()
	fault := Fault{Detail: "corrupt a file of " + nameOf(struck, leader)}
	fault.Begin = func(ctx context.Context) (err error) {
		if err := struck.Kill(); err != nil {
			return err
		}
		kept := struck.DataDir + ".copy"
		if err := os.CopyFS(kept, os.DirFS(struck.DataDir)); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(kept)) }()
		if err := spoil(struck.DataDir, rand.New(rand.NewPCG(seed, 0))); err != nil {
			return err
		}
		w.expectEnd(struck.ID)
		if err := struck.Start(); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, corruptTimeout)
		defer cancel()
		if struck.AwaitReady(ctx) == nil {
			return nil
		}
		if ended, _ := struck.Exited(); !ended {
			return fmt.Errorf("node %s has a corrupt file, but neither serves nor exits", struck.ID)
		}
		if err := struck.AwaitCrash(ctx); err != nil {
			return err
		}
		if err := empty(struck.DataDir); err != nil {
			return err
		}
		return os.CopyFS(struck.DataDir, os.DirFS(kept))
	}
	return fault
}

// empty removes the contents of a directory, which may be a mount point.
func empty(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	return err
}

// spoil flips a few bits in one file under dir, or truncates it.
func spoil(dir string, random *rand.Rand) error {
	var files []string
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, statErr := entry.Info(); statErr == nil && info.Size() > 0 {
				files = append(files, path)
			}
		}
		return err
	})
	if err != nil || len(files) == 0 {
		return err
	}
	path := files[random.IntN(len(files))]
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if random.IntN(3) == 0 {
		text = text[:random.IntN(len(text))]
	} else {
		for range 1 + random.IntN(8) {
			text[random.IntN(len(text))] ^= 1 << random.IntN(8)
		}
	}
	return os.WriteFile(path, text, 0o600)
}
