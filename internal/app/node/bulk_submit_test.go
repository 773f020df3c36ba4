package node_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestSubmitAll_TokenIsCheckedForEachJob(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	for _, role := range []registry.Role{registry.RoleSubmitter, registry.RoleApp} {
		list := slices.Repeat([]work.Submission{{Kind: "mail"}}, 4)
		list[3].Kind = "order"
		jobs, err := work.SubmitAll(ctx, s.as(t, role, "mail"), list)
		wantCode(t, fmt.Sprint("another kind as ", role), err, registry.CodePermissionDenied)
		if jobs[2].ID == "" || jobs[3].ID != "" {
			t.Errorf("%v submitted %+v", role, jobs)
		}
	}
	caused := slices.Repeat([]work.Submission{{Kind: "mail", Options: []work.Option{work.CausedBy("order")}}}, 3)
	_, err := work.SubmitAll(ctx, s.as(t, registry.RoleSubmitter), caused)
	wantCode(t, "caused jobs as a submitter", err, registry.CodePermissionDenied)
}
