//go:build unix

package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// What workers report.
const (
	demoBegan = "began"
	demoEnded = "ended"
)

// demoLine is a line that a worker writes. Token is the fencing token of the
// attempt, AtMs the time of writing.
type demoLine struct {
	Worker, Did, ID string
	Token           uint64
	AtMs            int64
}

func (l demoLine) age() time.Duration { return time.Since(time.UnixMilli(l.AtMs)) }

// demoTeam has the workers of the demo. Each is this program in a process of
// its own.
type demoTeam struct {
	program, addrs string
	members        map[string]*demoMember
	// lines has what the workers write, until closed is closed.
	lines  chan demoLine
	closed chan struct{}
}

type demoMember struct {
	command *exec.Cmd
	// read is closed when all its lines were read.
	read chan struct{}
}

func newDemoTeam(program, addrs string) *demoTeam {
	return &demoTeam{program: program, addrs: addrs, members: make(map[string]*demoMember), lines: make(chan demoLine), closed: make(chan struct{})}
}

func (t *demoTeam) start(name string) error {
	m := &demoMember{exec.Command(t.program, "demo", "--worker", name, "--addrs", t.addrs), make(chan struct{})}
	stdout, err := m.command.StdoutPipe()
	if err == nil {
		err = localcluster.Spawn(m.command)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	t.members[name] = m
	go func() {
		defer close(m.read)
		t.relay(stdout)
	}()
	return nil
}

func (t *demoTeam) relay(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		var line demoLine
		if _, err := fmt.Sscan(lines.Text(), &line.Worker, &line.Did, &line.ID, &line.Token, &line.AtMs); err != nil {
			continue
		}
		select {
		case t.lines <- line:
		case <-t.closed:
		}
	}
}

// next returns the next line of any worker.
func (t *demoTeam) next(ctx context.Context) (demoLine, error) {
	select {
	case line := <-t.lines:
		return line, nil
	case <-ctx.Done():
		return demoLine{}, errors.New("the workers say nothing more")
	}
}

// kill kills a worker and waits for its end: the others would not judge a
// zombie dead.
func (t *demoTeam) kill(name string) error {
	gone := t.members[name].command.Process
	if err := gone.Kill(); err != nil {
		return err
	}
	_, err := gone.Wait()
	return err
}

func (t *demoTeam) close() {
	close(t.closed)
	for _, m := range t.members {
		_ = m.command.Process.Kill()
	}
	for _, m := range t.members {
		<-m.read
		_ = m.command.Wait()
	}
}
