package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestAdvice_QuotesUserText(t *testing.T) {
	c := healthyChecker()
	c.Limits = []registry.LimitRecord{
		{Key: "x;touch y", Paused: &registry.Pause{}}, {Key: "-a/", Each: true, Paused: &registry.Pause{}}, {Key: "b/", Paused: &registry.Pause{}},
	}
	members := c.Status.Members
	members[0].Credentials = &registry.Credentials{Known: []registry.Credential{{Kind: registry.CredentialToken, Name: "$(ROLE)", Role: "app", EndsMs: 1}}}
	members[1].Lost.Folder = "/my data/before-1"
	members[2].ID, members[2].Addr, members[2].Voter = "n 3", "[::1]:7400", false
	c.Run()
	for _, want := range []string{
		`limit resume 'x;touch y'`, `limit resume --each -- -a/`, `limit resume --each=false b/`,
		`token create --name '$(ROLE)' --role app`, `inspect --data-dir '/my data/before-1'`, `cluster add --id 'n 3' --addr '[::1]:7400'`,
	} {
		if !slices.ContainsFunc(c.Status.Findings, func(f registry.Finding) bool { return strings.Contains(f.Advice, "holdfast "+want) }) {
			t.Errorf("no advice has %s: %+v", want, c.Status.Findings)
		}
	}
}
