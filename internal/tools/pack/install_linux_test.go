//go:build slow

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// TestTheInstallPage follows docs/operations/install.md without root: it installs the binary from
// source and the completions, then runs a node from the archive with the example configuration. It
// substitutes a temporary directory for /, free ports for the defaults, and a stub for systemd.
// deploy/check-packages does the same on Debian with the real paths and ports.
func TestTheInstallPage(t *testing.T) {
	t.Parallel()
	page := string(must(os.ReadFile(root + "/docs/operations/install.md")))
	var blocks []string
	for _, match := range regexp.MustCompile("(?ms)^<!-- ([^\n]*) -->\n```sh\n(.*?)^```$").FindAllStringSubmatch(page, -1) {
		if strings.Contains(match[1], t.Name()) {
			blocks = append(blocks, match[2])
		} else if !regexp.MustCompile(`^run$|TestGoGetFromAClone|check-packages|check-systemd|sdk/check|needs (Docker|Kubernetes)`).MatchString(match[1]) {
			t.Errorf("no test runs this block:\n%s", match[2])
		}
	}
	completions := regexp.MustCompile("(?m)^\\| (?:bash|fish) \\| `(.*)` \\|$").FindAllStringSubmatch(page, -1)
	if len(blocks) != 4 || len(completions) != 2 {
		t.Fatalf("the page has %d blocks for this test, and %d completions", len(blocks), len(completions))
	}
	program, install, start, upgrade := blocks[0], blocks[1], blocks[2], blocks[3]

	dir, port := t.TempDir(), must(localcluster.FreePorts(1))
	here := strings.NewReplacer("/usr/local", dir+"/usr/local", "/etc/", dir+"/etc/", "/var/", dir+"/var/", "-g holdfast", fmt.Sprint("-g ", os.Getgid()),
		`":7400`, fmt.Sprint(`"127.0.0.1:`, port), `":8400`, fmt.Sprint(`"127.0.0.1:`, port+1), ":7400", fmt.Sprint(":", port), ":8400", fmt.Sprint(":", port+1))
	shell := func(in, script string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		command := exec.CommandContext(ctx, "sh", "-exc", script)
		command.Dir, command.SysProcAttr, command.WaitDelay = in, &syscall.SysProcAttr{Setpgid: true}, time.Second
		command.Env = append(os.Environ(), "ROOT="+dir, "GOBIN="+dir+"/go/bin", "GOPATH="+dir+"/go",
			"GOMODCACHE="+strings.TrimSpace(string(must(exec.Command("go", "env", "GOMODCACHE").Output()))),
			"PATH="+dir+"/usr/local/bin:"+must(filepath.Abs(root+"/deploy/testdata"))+":"+os.Getenv("PATH"))
		output, err := command.CombinedOutput()
		if command.Process != nil { // kill any leftover node
			_ = syscall.Kill(-command.Process.Pid, syscall.SIGKILL)
		}
		if err != nil {
			log, _ := os.ReadFile(dir + "/run/holdfast.log")
			t.Fatalf("%v:\n%s\nThe node wrote:\n%s", err, output, log)
		}
	}

	shell(root, program+"HOME=$ROOT\n"+completions[0][1]+" || exit\n"+completions[1][1]+` || exit
		cd "$ROOT"
		mkdir -p run usr/local
		cp go/bin/holdfast holdfast-linux-amd64`)
	source := fstest.MapFS{}
	for _, path := range append(must(filepath.Glob(root+"/deploy/holdfast*")), root+"/LICENSE") {
		source[strings.TrimPrefix(path, root+"/")] = &fstest.MapFile{Data: []byte(here.Replace(string(must(os.ReadFile(path)))))}
	}
	if err := pack(source, options{}, dir, []string{"linux/amd64"}); err != nil {
		t.Fatal(err)
	}
	shell(dir, `useradd() { :; }
		sleep() { kill -0 "$(cat run/holdfast.pid)" || exit; command sleep 0.1; } # fail instead of polling a node that has exited
		`+here.Replace(install+start)+`
		holdfast process register --id kept --disposition rerunnable --input '{"type":"external"}'
		`+here.Replace(upgrade)+`
		holdfast process get kept
		systemctl disable --now holdfast
		cmp .local/share/bash-completion/completions/holdfast usr/local/share/bash-completion/completions/holdfast`)
}
