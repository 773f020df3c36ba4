package main

import (
	"fmt"
	"go/constant"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli"
)

// commandLines lists the commands with their flags, and the exit codes.
func commandLines() ([]string, error) {
	var lines []string
	eachCommand(cli.Commands(), func(cmd *cobra.Command) {
		lines = append(lines, cmd.CommandPath())
		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
			line := cmd.CommandPath() + " --" + flag.Name + " " + flag.Value.Type()
			if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, flag.DefValue) {
				line += ", by default " + flag.DefValue
			}
			lines = append(lines, line)
			if flag.Shorthand != "" {
				lines = append(lines, cmd.CommandPath()+" -"+flag.Shorthand)
			}
			if len(flag.Annotations[cobra.BashCompOneRequiredFlag]) > 0 {
				lines = append(lines, cmd.CommandPath()+needs+"--"+flag.Name)
			}
		})
	})
	program, err := load("internal/app/cli/...")
	if err != nil {
		return nil, err
	}
	for _, defined := range program.info.Defs {
		if code, ok := defined.(*types.Const); ok && code.Parent() == code.Pkg().Scope() {
			if name, ok := strings.CutPrefix(strings.ToLower(code.Name()), "exit"); ok {
				lines = append(lines, fmt.Sprintf("exit code %s: %s", constant.ToInt(code.Val()), name))
			}
		}
	}
	tests, err := testCommands()
	return append(lines, tests...), err
}

func eachCommand(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, child := range cmd.Commands() {
		eachCommand(child, visit)
	}
}

var (
	helpCommand = regexp.MustCompile(`(?m)^  ([a-z]+) +[A-Z]`)
	helpFlag    = regexp.MustCompile(`(?m)^ +--([a-z-]+)(?:\[=true\|false\]| ([a-z]+))? {2,}.*?(?: \(default ("[^"]*"|\d\w*)\))?$`)
)

// testCommands lists the commands of the separate jepsen binary by parsing its help.
func testCommands() ([]string, error) {
	help := func(args ...string) (string, error) {
		text, err := exec.Command("go", append([]string{"run", "./jepsen"}, append(args, "--help")...)...).CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("read jepsen's help: %w\n%s", err, text)
		}
		return string(text), nil
	}
	commands, err := help()
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, command := range helpCommand.FindAllStringSubmatch(commands, -1) {
		if command[1] == "help" {
			continue
		}
		text, err := help(command[1])
		if err != nil {
			return nil, err
		}
		lines = append(lines, "jepsen "+command[1])
		_, flags, _ := strings.Cut(text, "\nFlags:\n")
		for _, flag := range helpFlag.FindAllStringSubmatch(flags, -1) {
			line := "jepsen " + command[1] + " --" + flag[1]
			if flag[3] != "" {
				line += ", by default " + strings.Trim(flag[3], `"`)
			}
			lines = append(lines, line)
		}
	}
	return lines, nil
}

var variable = regexp.MustCompile(`\b(?:HOLDFAST|OTEL)_[A-Z_]*[A-Z]\b`)

// settingLines lists the environment variables that the binaries read and set, and the keys of the
// configuration file.
func settingLines() ([]string, error) {
	var lines []string
	eachCommand(cli.Commands(), func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
			for _, name := range flag.Annotations["holdfast_env"] {
				lines = append(lines, fmt.Sprintf("$%s sets --%s", name, flag.Name))
			}
			for _, name := range flag.Annotations["holdfast_file"] {
				lines = append(lines, fmt.Sprintf("key %s: %s", name, flag.Value.Type()))
			}
		})
	})
	for _, dir := range []string{"client", "internal/app/cli", "internal/app/cli/*", "internal/app/config", "internal/app/demo", "internal/app/supervisor", "internal/app/tracing", "internal/core/probe"} {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				return nil, err
			}
			for _, name := range variable.FindAllString(string(text), -1) {
				if !strings.HasSuffix(file, "_test.go") {
					lines = append(lines, "$"+name)
				}
			}
		}
	}
	return lines, nil
}
