package work_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/work"
)

func TestStepResult_NumberInANestedInterfaceStaysExact(t *testing.T) {
	type tree struct {
		Children []*tree
		Labels   map[string][1]any
	}
	play(t, func(ctx context.Context, s script) (any, error) {
		root, err := work.Do(ctx, s.run, "read", func(context.Context) (tree, error) {
			return tree{Children: []*tree{{Labels: map[string][1]any{"id": {uint64(1<<63 + 1)}}}}}, nil
		})
		return fmt.Sprint(root.Children[0].Labels["id"][0]), err
	}, func(s *scenario) { s.completes("9223372036854775809") })
}
