//go:build linux

package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestMovedResults_ContinueAndHistory(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	store, result := t.TempDir(), strings.Repeat("r", 5000)
	s := newSite(t, 1, func(o *localcluster.Options) {
		o.Args = slices.Concat(o.Args, []string{"--value-store", store, "--step-value-threshold", "4KiB"})
	})
	var repaired atomic.Bool
	runHandler(s, "steps", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
		got, err := work.Do(ctx, run, "fetch", func(context.Context) (string, error) {
			if repaired.Load() {
				return "the step ran again", nil
			}
			return result, nil
		})
		if err == nil && !repaired.Load() {
			err = work.Fail("broken", errors.New("broken"))
		}
		return got == result, err
	})

	// A result stays inline if a busy machine makes the store slow.
	var id string
	tries := 0
	nodetest.Eventually(t, "a moved result", func() error {
		tries++
		id = fmt.Sprint("job-", tries)
		s.run("job", "submit", "steps", "1", "--id", id, "--wait")
		_, err := s.client.ReadValue(t.Context(), registry.ValueLocation{ProcessID: id, Entry: "1"})
		return err
	})
	repaired.Store(true)
	nodetest.Eventually(t, "the continue", func() error {
		if got := s.run("job", "continue", id); got.code != cmdline.ExitOK {
			return errors.New(got.stderr)
		}
		return nil
	})
	if same, err := work.Await[bool](t.Context(), s.client, id); err != nil || !same {
		t.Errorf("the continued job has the recorded result: %t, %v", same, err)
	}
	for _, args := range [][]string{{"job", "history", id}, {"job", "value", id, "1"}} {
		if got := s.must(args...); !strings.Contains(got, result) || strings.Contains(got, `"large"`) {
			t.Errorf("%v: %.500s", args, got)
		}
	}

	objects, _ := filepath.Glob(filepath.Join(store, "*", "*"))
	for _, object := range objects {
		s.check(os.WriteFile(object, []byte("changed"), 0o600))
	}
	if got := s.run("job", "history", id); got.code == cmdline.ExitOK || !strings.Contains(got.stderr, "restore the object") {
		t.Errorf("an export that lacks the result: %+v", got)
	}
}
