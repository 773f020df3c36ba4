package guides_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/embedded/embeddedtest"
	"github.com/holdfast-registry/holdfast/work"
)

func TestSubmitDuringAFailover(t *testing.T) {
	cluster := embeddedtest.Start(t)
	restart := cluster.StopLeader()
	if _, err := work.Submit(t.Context(), cluster.Client(), "email", "ann@example.com"); err != nil {
		t.Fatal(err)
	}
	restart()
}
