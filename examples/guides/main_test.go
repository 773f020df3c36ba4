package guides_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

func TestMain(m *testing.M) {
	paralleltest.SkipSyncs()
	m.Run()
}
