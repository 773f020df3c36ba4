package archive

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestEveryGenerationOfAJobThatContinuesAsNewIsArchived(t *testing.T) {
	onBoth(t, func(s *site) {
		s.archive()
		s.register("chat", "0")
		for input := 1; input <= 3; input++ {
			claim, err := s.cluster.ClaimProcessLease(s.Context(), "chat", registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, 60_000)
			s.must(err)
			s.must(s.cluster.(registry.Conversations).ContinueAsNew(s.Context(), "chat", fmt.Append(nil, input), nil, *claim.Acquired.Fence()))
		}
		_, err := s.cluster.CompleteProcess(s.Context(), "chat", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
		s.must(err)
		s.prune()
		s.archive()
		s.want(`SELECT state || ':' || CAST(input AS text) || ':' || coalesce(CAST(result AS text), '-') FROM jobs ORDER BY generation`,
			"continued:0:- continued:1:- continued:2:- completed:3:1")
	})
}
