//go:build slow

package main

import (
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/mutants"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

func TestPage_IsUpToDate(t *testing.T) {
	repository := os.DirFS("../../..")
	want, err := generate(repository, catalog())
	if err != nil {
		t.Fatal(err)
	}
	got, err := fs.ReadFile(repository, pagePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is out of date: run 'make generate' and commit", pagePath)
	}
}

const goTest = "func TestA(t *testing.T) {}\n"

// source returns a file in which MARK stands for the first word of a mark. Spelled out, the
// examples would count as marks of this repository.
func source(text string) *fstest.MapFile {
	return &fstest.MapFile{Data: []byte(strings.ReplaceAll(text, "MARK", "Covers"))}
}

func validRepository() fstest.MapFS {
	return fstest.MapFS{
		guaranteesPath:               source("### G1 Ordered, gap-free\n### G2 Fencing\n"),
		"fsm/a_test.go":              source("// MARK G1.\n" + goTest),
		"sdk/test_b.py":              source("@slow\n# MARK G1, G2.\nasync def test_b(app):\n"),
		"sdk/c.test.ts":              source("  // MARK G2.\n  test(\"c, twice\", () => run(\"c\", 2));\n"),
		"sdk/node_modules/d.test.ts": source("// MARK G9.\n"),
		"jepsen/check/one.go":        source("\t// MARK G1.\n\tOne Sentence = \"one\"\n"),
		"jepsen/check/two.go":        source("\t// MARK G2.\n\tTwo Sentence = \"two\"\n"),
	}
}

func TestGenerate_ListsEvidenceUnderItsGuarantee(t *testing.T) {
	byChecks := func(name string, broken ...check.Sentence) mutants.Mutant {
		return mutants.Mutant{Name: name, Breaks: "bug", Run: mutants.Run{Broken: broken}}
	}
	byTest := func(name, file, test string) mutants.Mutant {
		return mutants.Mutant{Name: name, Breaks: "bug", Edits: []variant.Edit{{File: file}}, CaughtBy: test}
	}
	page, err := generate(validRepository(), []mutants.Mutant{
		byChecks("checked", "one", check.AnswersAgree),
		byChecks("either_guarantee", "one", "two"),
		byChecks("only_the_model", check.AnswersAgree),
		byTest("tested", "fsm/a.go", "TestA"),
		byTest("unmarked_test", "fsm/a.go", "TestB"),
		byTest("other_package", "work/a.go", "TestA"),
	})
	if err != nil {
		t.Fatal(err)
	}
	const want = `
## G1 Ordered, gap-free

Tests of [G1](../guarantees.md#g1-ordered-gap-free):

* ['fsm.TestA'](../../fsm/a_test.go)
* ['test_b'](../../sdk/test_b.py)

| Check | Property |
|---|---|
| ['One'](../../jepsen/check/one.go) | one |

| Mutant | Injected bug | Caught by |
|---|---|---|
| 'checked' | bug | 'One' or 'AnswersAgree' |
| 'tested' | bug | 'fsm.TestA' |

## G2 Fencing

Tests of [G2](../guarantees.md#g2-fencing):

* ['c, twice'](../../sdk/c.test.ts)
* ['test_b'](../../sdk/test_b.py)

| Check | Property |
|---|---|
| ['Two'](../../jepsen/check/two.go) | two |

This guarantee has no mutant.
`
	if got := strings.TrimPrefix(page, introduction); got != strings.ReplaceAll(want, "'", "`") {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestGenerate_ACheckDoesNotReplaceATest(t *testing.T) {
	repository := validRepository()
	delete(repository, "sdk/test_b.py")
	delete(repository, "sdk/c.test.ts")
	if _, err := generate(repository, nil); err == nil || !strings.Contains(err.Error(), "G2 has no test") {
		t.Errorf("got %v", err)
	}
}

func TestGenerate_RejectsMistakes(t *testing.T) {
	for name, test := range map[string]struct{ file, text, want string }{
		"new guarantee":       {guaranteesPath, "### G1 A\n### G2 B\n### G3 C\n", "G3 has no test"},
		"repeated number":     {guaranteesPath, "### G1 A\n### G2 B\n### G2 C\n", "has G2 twice"},
		"heading in bold":     {guaranteesPath, "## **G1** A\n", "malformed heading"},
		"no number":           {guaranteesPath, "### A\n", "malformed heading"},
		"skip in Go":          {"x_test.go", "// MARK G1.\nfunc TestX(t *testing.T) {\n\tt.Skip()", "is skipped"},
		"skip in Python":      {"sdk/test_x.py", "@pytest.mark.skip\n# MARK G1.\ndef test_x():", "is skipped"},
		"skip in TypeScript":  {"x.test.ts", "// MARK G1.\ntest(\"x\", { skip: true }, f);", "is skipped"},
		"unknown guarantee":   {"x_test.go", "\n// MARK G1, G3.\n" + goTest, "x_test.go:2: unknown guarantee G3"},
		"above a helper":      {"x_test.go", "// MARK G1.\nfunc helper() {}", "x_test.go:1: misplaced"},
		"above TestMain":      {"x_test.go", "// MARK G1.\nfunc TestMain(m *testing.M) {}", "misplaced"},
		"above a blank line":  {"x_test.go", "// MARK G1.\n\n" + goTest, "misplaced"},
		"on the last line":    {"x_test.go", "// MARK G1.", "misplaced"},
		"outside a test file": {"x.go", "// MARK G1.\n" + goTest, "misplaced"},
		"skipped test":        {"x.test.ts", "// MARK G1.\ntest.skip(\"x\", f);", "misplaced"},
		"other separator":     {"x_test.go", "// MARK G1 and G2.\n" + goTest, "malformed"},
		"after code":          {"sdk/test_x.py", "def test_x():  # MARK G1.\n", "malformed"},
	} {
		t.Run(name, func(t *testing.T) {
			repository := validRepository()
			repository[test.file] = source(test.text)
			if _, err := generate(repository, nil); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}
