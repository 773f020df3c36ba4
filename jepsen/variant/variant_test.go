//go:build slow

package variant

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// module makes a small module the working folder.
func module(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod":  "module example.com/greeting\n",
		"main.go": "package main\n\nfunc main() { print(\"good \", \"morning\") }\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOnlyABuildWithTheFlagHasTheEdits(t *testing.T) {
	module(t)
	flag, err := Overlay(t.TempDir(), []Edit{
		{"main.go", `"good "`, `greeting()`},
		{"main.go", `"morning"`, `"evening"`},
		{"new.go", "", "package main\n\nfunc greeting() string { return \"have a nice \" }\n"},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		arguments []string
		says      string
	}{
		{[]string{"run", "."}, "good morning"},
		{[]string{"run", flag, "."}, "have a nice evening"},
	} {
		if output, err := exec.Command("go", c.arguments...).CombinedOutput(); err != nil || string(output) != c.says {
			t.Errorf("go %q says %q, %v", c.arguments, output, err)
		}
	}
}

func TestAnEditThatDoesNotFitTheSourceIsRefused(t *testing.T) {
	module(t)
	for _, c := range []struct {
		name string
		edit Edit
		says string
	}{
		{"a text that is not there", Edit{"main.go", "afternoon", ""}, "main.go has this text 0 times"},
		{"a text that is there twice", Edit{"main.go", "main", ""}, "main.go has this text 2 times"},
		{"a file that is not there", Edit{"other.go", "main", ""}, "other.go"},
		{"a new file that is there", Edit{"main.go", "", "package main"}, "main.go exists"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := Overlay(t.TempDir(), []Edit{c.edit})
			if err == nil || !strings.Contains(err.Error(), c.says) {
				t.Errorf("the error is %v", err)
			}
		})
	}
}

func TestTheNextVersionBuilds(t *testing.T) {
	flag, err := Overlay(t.TempDir(), Next())
	if err != nil {
		t.Fatal(err)
	}
	if output, err := exec.Command("go", "build", flag, "../../cluster").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}
