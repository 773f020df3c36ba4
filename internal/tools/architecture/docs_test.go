//go:build slow

package architecture

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// root is the module's folder, as seen from this package.
const root = "../../.."

// readTree returns the files of a suffix, by their path from the root.
func readTree(t *testing.T, suffix string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		// Hidden folders, test data and the folders of .gitignore are not ours
		// to judge.
		if entry.IsDir() && path != root && (strings.HasPrefix(entry.Name(), ".") || slices.Contains([]string{"testdata", "bin", "data", "reports", "node_modules", "build", "dist"}, entry.Name())) {
			return filepath.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(path, suffix) {
			return nil
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, path)
		files[filepath.ToSlash(name)] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

var (
	fencedBlock = regexp.MustCompile("(?ms)^```.*?^```$")
	codeSpan    = regexp.MustCompile("``[^\n]*?``|`[^`\n]*`")
	link        = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ +(.+?) *$`)
	notInAnchor = regexp.MustCompile(`[^\p{L}\p{N}\s_-]`)
)

// anchors returns the anchors that the headings of a document get.
func anchors(content string) map[string]bool {
	found := make(map[string]bool)
	for _, match := range heading.FindAllStringSubmatch(fencedBlock.ReplaceAllString(content, ""), -1) {
		anchor := notInAnchor.ReplaceAllString(strings.ToLower(match[1]), "")
		found[strings.ReplaceAll(anchor, " ", "-")] = true
	}
	return found
}

// brokenLinks returns the relative links that lead nowhere. exists tells
// whether there is a file or folder.
func brokenLinks(documents map[string]string, exists func(path string) bool) []string {
	anchorsOf := make(map[string]map[string]bool)
	for name, content := range documents {
		anchorsOf[name] = anchors(content)
	}
	var broken []string
	for name, content := range documents {
		text := codeSpan.ReplaceAllString(fencedBlock.ReplaceAllString(content, ""), "")
		for _, match := range link.FindAllStringSubmatch(text, -1) {
			if strings.Contains(match[1], "://") || strings.HasPrefix(match[1], "mailto:") {
				continue
			}
			target, anchor, _ := strings.Cut(match[1], "#")
			path := name
			if target != "" {
				path = filepath.ToSlash(filepath.Join(filepath.Dir(name), target))
			}
			if !exists(path) {
				broken = append(broken, fmt.Sprintf("%s: there is no %s", name, match[1]))
			} else if anchor != "" && !anchorsOf[path][anchor] {
				broken = append(broken, fmt.Sprintf("%s: %s has no heading for #%s", name, path, anchor))
			}
		}
	}
	return broken
}

func TestLinks(t *testing.T) {
	documents := readTree(t, ".md")
	exists := func(path string) bool {
		_, err := os.Stat(filepath.Join(root, path))
		return err == nil
	}
	for _, broken := range brokenLinks(documents, exists) {
		t.Error(broken)
	}
	made := map[string]string{"docs/a.md": "# One [x](b.md) [y](#one-x) [z](a.md#two)\n`[not](one.md)`\n```\n[nor](this.md)\n```\n[w](https://example.com/x)"}
	if got := brokenLinks(made, func(path string) bool { return path == "docs/a.md" }); len(got) != 3 {
		t.Errorf("three broken links were judged as %q", got)
	}
}

func TestDocumentsCloseTheirCodeBlocks(t *testing.T) {
	for name, document := range readTree(t, ".md") {
		if strings.Count(document, "\n```") != 2*len(fencedBlock.FindAllString(document, -1)) {
			t.Errorf("%s has a code block that lacks a fence", name)
		}
	}
}

// TestTheTableOfContentsHasEveryPage exempts the ADRs, which have their own index.
func TestTheTableOfContentsHasEveryPage(t *testing.T) {
	documents := readTree(t, ".md")
	for name := range documents {
		page, found := strings.CutPrefix(name, "docs/")
		if found && page != "README.md" && !strings.HasPrefix(page, "design/adr/0") && !strings.Contains(documents["docs/README.md"], "]("+page+")") {
			t.Errorf("docs/README.md does not lead to %s", page)
		}
	}
}

// testName is the way in which documents name a test: folder.TestName. A function that is called just
// Test, such as simtime.Test, is a helper.
var testName = regexp.MustCompile("`([a-z0-9/]+)\\.((?:Test\\w|Fuzz|Example)\\w*)`")
var anyTestName = regexp.MustCompile(`\b(?:Test|Fuzz)[A-Z]\w*`)

// runTest is a test in a command, where it has no folder.
var runTest = regexp.MustCompile(`-run \S+`)
var testFunc = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\(`)

// testsOf returns the names of all tests, as folder.Test.
func testsOf(sources map[string]string) map[string]bool {
	found := make(map[string]bool)
	for name, content := range sources {
		for _, match := range testFunc.FindAllStringSubmatch(content, -1) {
			found[filepath.ToSlash(filepath.Dir(name))+"."+match[1]] = true
		}
	}
	return found
}

func missingTests(document string, tests map[string]bool) []string {
	document = goBlock.ReplaceAllString(document, "") // code that declares a test does not cite one
	var missing []string
	named := 0
	for _, match := range testName.FindAllStringSubmatch(document, -1) {
		named++
		if full := match[1] + "." + match[2]; !tests[full] {
			missing = append(missing, "there is no test "+full)
		}
	}
	withoutDjango := strings.ReplaceAll(document, "`TestCase`", "")
	if all := len(anyTestName.FindAllString(runTest.ReplaceAllString(withoutDjango, ""), -1)); all != named {
		missing = append(missing, fmt.Sprintf("%d tests are named, %d of them in the form `folder.Test`", all, named))
	}
	return missing
}

func TestDocumentsNameTestsThatExist(t *testing.T) {
	tests := testsOf(readTree(t, "_test.go"))
	for name, document := range readTree(t, ".md") {
		for _, missing := range missingTests(document, tests) {
			t.Errorf("%s: %s", name, missing)
		}
	}
	if got := missingTests("`fsm.TestNothing` and TestBare", tests); len(got) != 2 {
		t.Errorf("a missing test and a bare name were judged as %q", got)
	}
}

var (
	citation     = regexp.MustCompile(`\b[Ss]pec\.?,? (?:sections? )?(A?\d+(?:\.\d+)?(?:(?:, | and | to | with | or |-)A?\d+(?:\.\d+)?)*)`)
	section      = regexp.MustCompile(`A?\d+(?:\.\d+)?`)
	specHeading  = regexp.MustCompile(`(?m)^#+ +(A?\d+(?:\.\d+)?) `)
	commentBreak = regexp.MustCompile(`\s+`)
)

// citations returns the sections that the comments of a Go file cite.
func citations(name, content string) ([]string, error) {
	f, err := parser.ParseFile(token.NewFileSet(), name, content, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var cited []string
	for _, group := range f.Comments {
		text := commentBreak.ReplaceAllString(group.Text(), " ")
		for _, match := range citation.FindAllStringSubmatch(text, -1) {
			cited = append(cited, section.FindAllString(match[1], -1)...)
		}
	}
	return cited, nil
}

func TestCitationsOfTheContract(t *testing.T) {
	var spec []byte
	for name, text := range readTree(t, ".md") {
		if strings.HasPrefix(name, "docs/spec/") {
			spec = append(spec, text...)
		}
	}
	sections := make(map[string]bool)
	for _, match := range specHeading.FindAllStringSubmatch(string(spec), -1) {
		if sections[match[1]] {
			t.Errorf("docs/spec has section %s twice", match[1])
		}
		sections[match[1]] = true
	}
	count := 0
	for name, content := range readTree(t, ".go") {
		cited, err := citations(name, content)
		if err != nil {
			t.Fatal(err)
		}
		for _, cited := range cited {
			count++
			if !sections[cited] {
				t.Errorf("%s cites spec %s, which docs/spec does not have", name, cited)
			}
		}
	}
	if count < 50 {
		t.Errorf("only %d citations were found: are they still written as \"spec 5.12\"?", count)
	}
	got, err := citations("x.go", "package x\n\n// Spec 4.3 to\n// 4.5, A17. As in spec 5.26 with A6, and spec 9.\nvar x = \"spec 1.1\"\n")
	if want := []string{"4.3", "4.5", "A17", "5.26", "A6", "9"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the citations %q were read as %q, %v", want, got, err)
	}
}

var goBlock = regexp.MustCompile("(?ms)^(<!-- from \\S+ -->\n)?```go\n(.*?)^```$")

// TestDocumentsShowWhatIsCompiled keeps the Go in the documents and in the
// examples the same, but for indentation. Package excerpts checks the blocks that name their file.
func TestDocumentsShowWhatIsCompiled(t *testing.T) {
	examples := make(map[string]string)
	for name, content := range readTree(t, ".go") {
		if strings.HasPrefix(name, "examples/") || strings.HasPrefix(filepath.Base(name), "example_") {
			examples[name] = content
		}
	}
	found := 0
	for name, document := range readTree(t, ".md") {
		for _, block := range goBlock.FindAllStringSubmatch(document, -1) {
			found++
			if block[1] == "" && !compiled(examples, block[2]) {
				t.Errorf("%s shows code that is in none of the examples:\n%s", name, block[2])
			}
		}
	}
	if found == 0 {
		t.Error("no document shows Go: is it still in blocks of ```go?")
	}
	if made := map[string]string{"examples/x/main.go": "func main() {\n\tx()\n}\n"}; compiled(made, "y()\n") || !compiled(made, "x()\n") {
		t.Error("code that is in no example was judged as shown")
	}
}

// compiled tells that one of the examples has this code.
func compiled(examples map[string]string, code string) bool {
	flat := func(code string) string { return strings.ReplaceAll(code, "\t", "") }
	for _, content := range examples {
		if strings.Contains(flat(content), flat(code)) {
			return true
		}
	}
	return false
}
