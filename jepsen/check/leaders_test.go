//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestCheckLeaders_ResponsesNameTwoLeaders(t *testing.T) {
	v := &view{History: new(history.History)}
	for i, leader := range []string{"n1", "n2"} {
		v.judged = append(v.judged, &history.Op{Index: i, Call: model.GetProcess{ProcessID: "p"}, Info: registry.AnswerInfo{Term: 3, LeaderID: leader}})
	}
	violations, _, _ := checkLeaders(v)
	expectOnly(t, violations, OneLeader)
}
