package console_test

import (
	"net/http/httptest"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/console"
	"github.com/holdfast-registry/holdfast/registry"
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

// TestRunAgainKnowsTheMembersOfARecord: the page sends back all others, and a registration
// with a member of the record alone is refused.
func TestRunAgainKnowsTheMembersOfARecord(t *testing.T) {
	script, err := os.ReadFile("ui/actions.js")
	if err != nil {
		t.Fatal(err)
	}
	list := regexp.MustCompile(`recordOnly = \[([^]]*)\]`).FindSubmatch(script)
	if list == nil {
		t.Fatal("actions.js has no list recordOnly")
	}
	var got []string
	for _, name := range regexp.MustCompile(`\w+`).FindAll(list[1], -1) {
		got = append(got, string(name))
	}
	want := []string{"registration_hash"}
	for field := range reflect.TypeFor[registry.ProcessRecord]().Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("form"), ","); name != "" && name != "-" {
			want = append(want, name)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("recordOnly in actions.js is %v, and a record has %v", got, want)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
