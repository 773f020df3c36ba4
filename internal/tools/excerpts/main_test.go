//go:build slow

package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestExcerptsAreCurrent(t *testing.T) {
	stale, err := staleDocuments(os.DirFS("../../.."))
	if err != nil {
		t.Error(err)
	}
	for name := range stale {
		t.Errorf("%s has a stale excerpt: run `go run ./internal/tools/excerpts`", name)
	}
}

var sources = fstest.MapFS{
	"a.py": {Data: []byte(`# region outer
import x

# endregion
def test():
    # region outer
    if x:
        # region inner
        run()
        # endregion
    # endregion
`)},
	"open.go":   {Data: []byte("// region main\n")},
	"closed.go": {Data: []byte("x\n// endregion\n")},
}

func TestRefresh_CopiesRegions(t *testing.T) {
	for source, code := range map[string]string{
		"a.py#inner": "run()\n",
		"a.py#outer": "import x\n\nif x:\n    run()\n",
		"a.py":       "import x\n\ndef test():\n    if x:\n        run()\n",
	} {
		document := func(code string) string {
			return "<!-- from " + source + " -->\n```python\n" + code + "```\n\n```sh\nls\n```\n"
		}
		for _, old := range []string{"", "old\n"} {
			if got, err := refresh(sources, document(old)); err != nil || got != document(code) {
				t.Errorf("%s: got %q, %v, want %q", source, got, err, document(code))
			}
		}
	}
}

func TestRefresh_ReportsMistakes(t *testing.T) {
	for document, want := range map[string]string{
		"<!-- from a.py#other -->\n```python\nold\n```\n": "a.py#other: the file has no such region",
		"<!-- from b.py -->\n```python\nold\n```\n":       "b.py: file does not exist",
		"<!-- from open.go#main -->\n```go\n```\n":        "region main has no end",
		"<!-- from closed.go -->\n```go\n```\n":           "line 2 ends a region",
		"<!-- from a.py -->\n\n```python\n```\n":          "no code block follows",
	} {
		got, err := refresh(sources, document)
		if got != document || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q, %v, want the error %q", document, got, err, want)
		}
	}
}
