package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// sdkPaths locates installed SDKs. Those that are empty are installed from the checkout.
type sdkPaths struct{ python, typescript string }

// holdfastApplication prepares an application of the directory sdks.
func (o *sdkPaths) holdfastApplication(ctx context.Context, work string, l language, name string) (interpreter, script string, err error) {
	if l == inPython {
		interpreter, err = o.pythonWith(ctx, work, "holdfast_sdk", "../sdk/python")
		return interpreter, "sdks/" + strings.ReplaceAll(name, "-", "_") + ".py", err
	}
	script, err = o.bundleTypeScript(ctx, work, name)
	return "node", script, err
}

// peerApplication prepares the application for dbos or bullmq.
func (o *sdkPaths) peerApplication(ctx context.Context, work string, l language, peer string) (interpreter, script string, err error) {
	if l == inPython {
		// DBOS and BullMQ require different versions of croniter, so they cannot share an environment.
		requirements := map[string]string{"dbos": "sdks/requirements.txt", "bullmq": "peers/requirements.txt"}
		interpreter, err = o.pythonWith(ctx, work, peer, "-r", requirements[peer])
		return interpreter, "sdks/with_" + peer + ".py", err
	}
	if _, err := os.Stat("peers/node_modules"); err != nil {
		if err := runTool(ctx, "peers", "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"); err != nil {
			return "", "", err
		}
	}
	return "node", "peers/build/with-" + peer + ".js", runTool(ctx, "peers", "npm", "run", "build")
}

// pythonWith returns an interpreter that can import a module: that of --python, or else that of a
// new virtual environment in work. install holds the arguments of pip for that module.
func (o *sdkPaths) pythonWith(ctx context.Context, work, module string, install ...string) (string, error) {
	install = append([]string{"-m", "pip", "install"}, install...)
	if o.python != "" {
		if err := runTool(ctx, ".", o.python, "-c", "import "+module); err != nil {
			return "", fmt.Errorf("--python cannot import %s; install it with `%s`: %w", module, exec.Command(o.python, install...), err)
		}
		return o.python, nil
	}
	venv := filepath.Join(work, "venv-"+module)
	if err := runTool(ctx, ".", "python3", "-m", "venv", venv); err != nil {
		return "", fmt.Errorf("install Python 3.15 or later with its module venv, or pass --python: %w", err)
	}
	python := filepath.Join(venv, "bin", "python")
	return python, runTool(ctx, ".", python, install...)
}

// bundleTypeScript compiles a TypeScript application into work. It uses the SDK of --typescript,
// or else builds a copy of the checkout's.
func (o *sdkPaths) bundleTypeScript(ctx context.Context, work, name string) (script string, err error) {
	if _, err := exec.LookPath("node"); err != nil {
		return "", fmt.Errorf("install Node.js 26 or later, or leave TypeScript out: %w", err)
	}
	sdk := o.typescript
	if sdk == "" {
		sdk = filepath.Join(work, "sdk", "typescript")
		// The SDK's build also compiles the examples.
		for _, command := range [][]string{
			{"..", "tar", "-cf", filepath.Join(work, "sdk.tar"), "--exclude", "node_modules", "sdk/typescript", "examples/typescript"},
			{work, "tar", "-xf", "sdk.tar"},
			{sdk, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"},
			{sdk, "npm", "run", "build"},
		} {
			if err := runTool(ctx, command[0], command[1], command[2:]...); err != nil {
				return "", fmt.Errorf("build the SDK (--typescript takes one that is already built): %w", err)
			}
		}
		o.typescript = sdk // for the next system
	}
	if sdk, err = filepath.Abs(sdk); err != nil {
		return "", err
	}
	index, esbuild := filepath.Join(sdk, "dist", "index.js"), filepath.Join(sdk, "node_modules", ".bin", "esbuild")
	for _, file := range []string{index, esbuild} {
		if _, err := os.Stat(file); err != nil {
			return "", fmt.Errorf("--typescript needs a copy of sdk/typescript in which `npm ci` has run: %w", err)
		}
	}
	script = filepath.Join(work, name+".mjs")
	return script, runTool(ctx, ".", esbuild, "sdks/"+name+".ts", "--bundle", "--platform=node", "--format=esm",
		"--target=node26", "--alias:holdfast-sdk="+index, "--outfile="+script)
}

// runTool runs a command in dir, and shows its output only if it fails.
func runTool(ctx context.Context, dir, binary string, arguments ...string) error {
	command := exec.CommandContext(ctx, binary, arguments...)
	command.Dir = dir
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, output)
	}
	return nil
}
