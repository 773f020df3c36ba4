package junit

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestASuiteCountsItsCasesAndEscapesTheirTexts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "result.xml")
	cases := []Case{{Name: "a"}, {Name: "b", Failure: &Message{`<"`, "\x00"}}, {Name: "c", Skipped: &Message{Summary: "why"}}}
	if err := WriteFile(path, "run", 1.5, cases); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	for _, want := range []string{`<testsuite name="run" tests="3" failures="1" skipped="1" time="1.5">`, `name="a" classname="run"`, "<failure message=\"&lt;&#34;\">\uFFFD<"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s is missing (%v):\n%s", want, err, text)
		}
	}
}
