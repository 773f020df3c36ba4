package remote

import "github.com/holdfast-registry/holdfast/registry"

// maxConflicts is how many other writers may win against one command.
const maxConflicts = 100

// RetryOnConflict repeats a read and its conditional write while other writers come between them.
func RetryOnConflict[T any](readAndWrite func() (T, error)) (T, error) {
	for conflicts := 0; ; conflicts++ {
		written, err := readAndWrite()
		if registry.CodeOf(err) != registry.CodeReplayConflict || conflicts == maxConflicts {
			return written, err
		}
	}
}
