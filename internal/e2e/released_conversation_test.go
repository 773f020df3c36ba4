//go:build unix && slow

package e2e_test

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/work"
)

// TestReleasedProgram_ClientFollowsContinueAsNew: its await and its stream cursor outlast generations
// that are no longer retained.
func TestReleasedProgram_ClientFollowsContinueAsNew(t *testing.T) {
	source, _ := buildRelease(t, release.V0_3)
	follower := buildWorker(t, source, "follower/main.go")
	paralleltest.Await(t)
	c, addr := startSingleNode(t, binary)
	nodetest.Eventually(t, "the cluster has its format", func() error {
		_, err := work.SignalOrSubmit(t.Context(), c, "chat", "key", "", "message", "a", work.ID("chat"))
		return err
	})
	w := work.NewWorker(c, work.WithLogger(nodetest.Logger(t)))
	work.Handle(w, "chat", func(ctx context.Context, run *work.Run, read string) (string, error) {
		message, err := work.OnSignal[string](ctx, run, "message").Await(ctx)
		if err != nil || message == "bye" {
			return read, err
		}
		_, err = work.Do(ctx, run, "reply", func(ctx context.Context) (int, error) { return fmt.Fprint(work.Stream(ctx, run, "reply"), message) })
		if err != nil {
			return "", err
		}
		return "", work.ContinueAsNew(ctx, run, read+message)
	})
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- w.Run(ctx) }()
	defer func() { stop(); <-stopped }()

	command := exec.CommandContext(t.Context(), follower, addr, "chat")
	command.Stderr = t.Output()
	output, err := command.StdoutPipe()
	if err == nil {
		err = localcluster.Spawn(command)
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(output)
	var printed []string
	for _, message := range strings.Fields("b c d bye") {
		lines.Scan()
		printed = append(printed, lines.Text())
		if err := work.Signal(t.Context(), c, "chat", "message", message); err != nil {
			t.Fatal(err)
		}
	}
	for lines.Scan() {
		printed = append(printed, lines.Text())
	}
	if err := command.Wait(); err != nil || strings.Join(printed, " ") != "a b c d abcd" {
		t.Errorf("it printed %q: %v", printed, err)
	}
}
