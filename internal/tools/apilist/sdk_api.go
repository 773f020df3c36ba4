package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

var (
	//go:embed python_api.py
	pythonLister string
	//go:embed typescript_api.cjs
	typeScriptLister string
)

// sdkLists are separate from the others, because they need more than Go.
var sdkLists = []list{
	{"python.txt", pythonLines},
	{"typescript.txt", typeScriptLines},
}

func pythonLines() ([]string, error) {
	return scriptLines(exec.Command(cmp.Or(os.Getenv("PYTHON"), "python3"), "-"), pythonLister)
}

// typeScriptLines uses the compiler in NODE_PATH, or else that of the SDK.
func typeScriptLines() ([]string, error) {
	modules, err := filepath.Abs("sdk/typescript/node_modules")
	if err != nil {
		return nil, err
	}
	command := exec.Command("node", "-")
	command.Env = append(os.Environ(), "NODE_PATH="+os.Getenv("NODE_PATH")+string(filepath.ListSeparator)+modules)
	return scriptLines(command, typeScriptLister)
}

// scriptLines passes a script to an interpreter, and returns the lines that it prints.
func scriptLines(interpreter *exec.Cmd, script string) ([]string, error) {
	interpreter.Stdin = strings.NewReader(script)
	interpreter.Stderr = os.Stderr
	output, err := interpreter.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", interpreter.Args[0], err)
	}
	return strings.FieldsFunc(string(output), func(r rune) bool { return r == '\n' || r == '\r' }), nil
}
