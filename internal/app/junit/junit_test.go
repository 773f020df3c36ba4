package junit

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestASuiteCountsItsCasesAndEscapesTheirTexts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "result.xml")
	cases := []Case{{Name: "a"}, {Name: "b", Failure: &Message{`<"`, "\x00"}}, {Name: "c", Skipped: &Message{Summary: "why"}}, Incomplete(errors.New("no nodes"))}
	if err := WriteFile(path, "run", 1e-5, cases); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	for _, want := range []string{
		`<testsuite name="run" tests="4" errors="1" failures="1" skipped="1" time="0.000" timestamp="2`,
		`name="a" classname="run" time="0"`, "<failure message=\"&lt;&#34;\">\uFFFD<", ">no nodes</error>",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s is missing (%v):\n%s", want, err, text)
		}
	}
}
