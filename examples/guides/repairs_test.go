package guides_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestRepairs_SecondMap(t *testing.T) {
	unreadable := "b.pdf"
	read := func(file string) (*string, error) {
		if file == unreadable {
			return nil, work.Fail("unreadable", nil)
		}
		return new("text of " + file), nil
	}
	var mu sync.Mutex
	var published []string
	publish := func(text string) (bool, error) {
		mu.Lock()
		defer mu.Unlock()
		published = append(published, text)
		return true, nil
	}
	worktest.Run(t, func(w *work.Worker) {
		work.HandleWorkflow(w, "import", func(ctx context.Context, run *work.Run, files []string) (any, error) {
			texts, err := work.Map(ctx, run, "files", files, 8, func(ctx context.Context, file string) (*string, error) {
				text, err := work.Do(ctx, run, "read", func(context.Context) (*string, error) { return read(file) })
				if _, failed := errors.AsType[*work.StepError](err); failed {
					return nil, nil
				}
				return text, err
			})
			if err != nil {
				return nil, err
			}
			_, err = work.Map(ctx, run, "texts", texts, 8, func(ctx context.Context, text *string) (bool, error) {
				if text == nil { // skip the item here, so that the others keep their indexes
					return false, nil
				}
				return work.Do(ctx, run, "publish", func(context.Context) (bool, error) { return publish(*text) })
			})
			if err == nil && slices.Contains(texts, nil) {
				err = work.Fail("incomplete", nil)
			}
			return nil, err
		})
	}, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		id := must(work.Submit(ctx, c, "import", []string{"a.pdf", "b.pdf", "c.pdf"})).ID
		if _, err := work.Await[any](ctx, c, id); err == nil {
			t.Fatal("the job has not failed")
		}
		unreadable = ""
		rerun := &registry.Rerun{Names: []string{"files/*/read"}}
		must(c.(registry.Lives).ContinueProcess(ctx, id, registry.Continuation{Rerun: rerun, Force: true}))
		must(work.Await[any](ctx, c, id))
	})
	slices.Sort(published)
	if !slices.Equal(published, []string{"text of a.pdf", "text of b.pdf", "text of c.pdf"}) {
		t.Errorf("published %q", published)
	}
}
