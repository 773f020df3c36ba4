//go:build slow

package variant

import (
	"os/exec"
	"testing"
)

func TestTheNextVersionBuilds(t *testing.T) {
	flag, err := Overlay(t.TempDir(), Next())
	if err != nil {
		t.Fatal(err)
	}
	if output, err := exec.Command("go", "build", flag, "../../cluster").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}
