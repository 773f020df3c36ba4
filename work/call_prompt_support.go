package work

import (
	"context"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// probePromptSupport returns a failure if the cluster is too old for the validation or the approvers of a
// question. An older leader would store the question all the same, and then accept any answer.
func (a *attempt) probePromptSupport(ctx context.Context, prompt *journal.Prompt) (failure, err error) {
	if prompt.Approvers != nil && !a.OnlyReplays {
		return a.probeApprovers(ctx) // a cluster that enforces those also validates
	}
	if !prompt.Validated {
		return nil, nil
	}
	err = registry.ErrUnsupported
	if questions, ok := a.worker.registry.(registry.Questions); ok {
		_, err = questions.ListQuestions(ctx, registry.QuestionFilter{ProcessID: a.ID()}, registry.PageRequest{Size: 1})
	}
	if errors.Is(err, registry.ErrUnsupported) {
		return Code(FailureUnsupported, errors.New("a validated question needs storage format 4: upgrade all nodes")), nil
	}
	return nil, err
}

func (a *attempt) probeApprovers(ctx context.Context) (failure, err error) {
	cluster, ok := a.worker.registry.(interface {
		ClusterStatus(context.Context) (registry.ClusterStatus, error)
	})
	if !ok {
		return Fail(FailureInvalidStep, errors.New("a question with approvers needs the client of a cluster with TLS: with another registry, ask without approvers")), nil
	}
	status, err := cluster.ClusterStatus(ctx)
	if err == nil && !slices.ContainsFunc(status.Members, func(m registry.MemberStatus) bool { return m.Format >= rules.ApproversFormat }) {
		return Code(FailureUnsupported, journal.ErrApproversUnsupported), nil
	}
	return nil, err
}
