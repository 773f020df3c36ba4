//go:build slow

package console_test

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/console"
)

func TestFilesAreServedUnderAStrictPolicy(t *testing.T) {
	for path, want := range map[string]struct {
		status int
		kind   string
	}{
		"/ui/": {200, "text/html"}, "/ui/processes": {200, "text/html"}, "/ui/process": {200, "text/html"},
		"/ui/app.js": {200, "text/javascript"}, "/ui/style.css": {200, "text/css"}, "/ui/icon.svg": {200, "image/svg+xml"},
		"/ui/nothing.js": {404, "text/plain"},
	} {
		answer := httptest.NewRecorder()
		console.Handler().ServeHTTP(answer, httptest.NewRequest("GET", path, nil))
		if kind := answer.Header().Get("Content-Type"); answer.Code != want.status || !strings.HasPrefix(kind, want.kind) {
			t.Errorf("%s is answered by %d, %s", path, answer.Code, kind)
		}
		if policy := answer.Header().Get("Content-Security-Policy"); !strings.HasPrefix(policy, "default-src 'none'; script-src 'self'; ") {
			t.Errorf("%s has the policy %q", path, policy)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
