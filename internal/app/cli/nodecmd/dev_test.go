//go:build slow

package nodecmd

import (
	"testing"
)

func TestDevFlags_HTTPPort(t *testing.T) {
	for given, want := range map[int]string{0: "127.0.0.1:8401", 9000: "127.0.0.1:9001"} {
		f := devFlags{nodes: 2, basePort: 7400, httpPort: given}
		if err := f.check(given != 0); err != nil || f.httpAddr(1) != want {
			t.Errorf("--http-port %d gives the second node %s: %v", given, f.httpAddr(1), err)
		}
	}
}
