package jobapi_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestAudit_ReleaseOfAHeldJob(t *testing.T) {
	for name, withTLS := range map[string]bool{"app token": true, "without TLS": false} {
		t.Run(name, func(t *testing.T) {
			log, err := os.Create(filepath.Join(t.TempDir(), "log"))
			check(t, err)
			t.Cleanup(func() { _ = log.Close() })
			logged := func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(log, nil)) }
			var a *api
			if withTLS {
				secured, operator, _ := startWithTLS(t, logged)
				a = secured
				a.registry = operator
				a.token, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: "web", Role: registry.RoleApp, TTLMs: 3_600_000})
				check(t, err)
			} else {
				a = start(t, 1, logged)
			}
			const applied = `{"code": null}`
			a.submit("ordinary", "")
			a.call("UpdateProcess", `{"process_id": "ordinary", "limit_keys": {"keys": ["api"]}}`).has(applied)
			check(t, a.registry.PauseLimit(t.Context(), registry.LimitTarget{Key: "holdfast:hold"}, ""))
			for _, id := range []string{"alone", "batched", "held"} {
				a.submit(id, "")
			}
			a.call("UpdateProcess", `{"process_id": "alone", "limit_keys": {"keys": []}}`).has(applied)
			a.call("Batch", `{"operations": [
				{"update_process": {"process_id": "batched", "limit_keys": {"keys": ["api"]}}},
				{"update_process": {"process_id": "held", "limit_keys": {"keys": ["api", "holdfast:hold"]}}}
			]}`).has(applied)

			lines, err := os.ReadFile(log.Name())
			check(t, err)
			for text, want := range map[string]int{
				`method=UpdateProcess process=alone limit_keys=""`: 1,
				`method=Batch process=batched limit_keys=api`:      1,
				`process=ordinary`: 0,
				`process=held`:     0,
			} {
				if got := strings.Count(string(lines), text); got != want {
					t.Errorf("%d lines have %s, want %d", got, text, want)
				}
			}
		})
	}
}
