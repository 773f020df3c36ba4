//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestOnlyAnOldBinaryMayEndAWatchWithCorrupt(t *testing.T) {
	v := &view{History: new(history.History)}
	v.OldBinaries = []history.OldBinary{{Node: "n1", FromNs: 10 * second, ToNs: 11 * second}}
	for _, test := range []struct {
		name    string
		change  func(*history.Stream)
		allowed bool
	}{
		{"on that node in that time", func(*history.Stream) {}, true},
		{"read by a slow watcher", func(s *history.Stream) { s.LeftNs = 12 * second }, true},
		{"on another node", func(s *history.Stream) { s.Error = "Corrupt: node n10: cannot apply" }, false},
		{"with another code", func(s *history.Stream) { s.Code = registry.CodeUnsupported }, false},
		{"earlier", func(s *history.Stream) { s.LeftNs = 9 * second }, false},
		{"much later", func(s *history.Stream) { s.LeftNs = 20 * second }, false},
		{"opened after the node exited", func(s *history.Stream) { s.BeganNs, s.LeftNs = 12*second, 13*second }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := &history.Stream{BeganNs: second, LeftNs: 11 * second, Code: registry.CodeCorrupt, Error: "Corrupt: node n1: cannot apply"}
			test.change(s)
			w := &watch{Stream: s, proven: &provenEvents{view: v}}
			if found := w.ended(); (found == nil) != test.allowed {
				t.Errorf("found %v", found)
			}
		})
	}
}
