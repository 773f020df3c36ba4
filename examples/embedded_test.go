//go:build slow && unix

package examples_test

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

func TestThreeCopiesOfOneProgramSurviveTheLossOfOne(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	addrs, copies, ran := nodetest.FreeAddrs(t, 3), make(map[string]*exec.Cmd), make(chan []string, 1000)
	for _, id := range []string{"n1", "n2", "n3"} {
		command := exec.CommandContext(t.Context(), filepath.Join(binaries, "embedded"), "--id", id, "--data-dir", t.TempDir(),
			"--peers", fmt.Sprintf("n1=%s,n2=%s,n3=%s", addrs[0], addrs[1], addrs[2]))
		command.Stderr = t.Output()
		stdout, err := command.StdoutPipe()
		if err == nil {
			err = command.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = command.Wait() })
		copies[id] = command
		go func() {
			for lines := bufio.NewScanner(stdout); lines.Scan(); {
				if id, job, ok := strings.Cut(lines.Text(), " runs "); ok {
					ran <- []string{id, job}
				}
			}
		}()
	}
	next := func() (id, job string) {
		select {
		case run := <-ran:
			return run[0], run[1]
		case <-time.After(limit):
			t.Fatal("no job has run")
			return "", ""
		}
	}
	killed, first := next()
	if err := copies[killed].Process.Kill(); err != nil {
		t.Fatal(err)
	}
	survivor, job := next()
	for survivor == killed || job == first {
		survivor, job = next()
	}
	if err := copies[survivor].Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := copies[survivor].Wait(); err != nil {
		t.Errorf("%s did not shut down cleanly: %v", survivor, err)
	}
}
