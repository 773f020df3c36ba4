package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestJobAnswer_AsAnApprover(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1, func(o *localcluster.Options) { o.TLS = true })
	operator, err := s.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	s.check(err)
	c, err := client.Dial(s.cluster.Addrs(), client.WithTLS(client.TLSFiles(operator)))
	s.check(err)
	defer c.Close()
	question := refundQuestion("41", "500")
	question.Prompt.Approvers = []string{"token/finance"}
	request, err := question.Request()
	s.check(err)
	for _, id := range []string{"a", "b"} {
		_, err = c.RegisterProcess(t.Context(), journal.NewJob(id, "refund", registry.JSON("null")))
		s.check(err)
		_, err = c.AppendEvent(t.Context(), id, request, nil)
		s.check(err)
	}
	says := func(command string, code int, text string) {
		t.Helper()
		if got := s.run(strings.Fields(command)...); got.code != code || !strings.Contains(got.stdout+got.stderr, text) {
			t.Errorf("%s: %+v, want %d and %q", command, got, code, text)
		}
	}
	s.env = []string{"HOLDFAST_TLS_CA=" + operator.CA, "HOLDFAST_TLS_CERT=" + operator.Cert, "HOLDFAST_TLS_KEY=" + operator.Key}
	says("job answer a true", 1, "answer as token/finance")
	says("token create --name finance --role approver --kinds=", 2, "--kinds is empty")
	token := decode[struct{ Secret string }](t, s.must("token", "create", "--name", "finance", "--role", "approver", "--kinds", "refund")).Secret

	s.env = []string{"HOLDFAST_TLS_CA=" + operator.CA, "HOLDFAST_TOKEN=" + token}
	says("job questions a", 0, "token/finance")
	says("job get a", 1, "may not call")
	says("job answer a true", 1, "must give the --number")
	says("job answer a true --number 41", 0, "41")
	says("job answer a true --number 41", 1, "question is closed")
	says("job answer b false --number 41", 0, "41")
	if open := decode[[]any](t, s.must("job", "questions", "b")); len(open) > 0 {
		t.Errorf("the open questions are %v", open)
	}
}
