package workload

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"sync"
	"syscall"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
)

// workerProcess is a worker that runs.
type workerProcess struct {
	*Workers
	command *exec.Cmd
	life    history.Life
	stderr  bytes.Buffer
	// told is closed when no more messages come.
	attempts     map[handlerCall]history.Attempt
	treeAttempts map[handlerCall]history.TreeAttempt
	holds        map[leaseHandle]history.Hold
	told         chan struct{}
	// waits is keyed by BeganNs.
	waits   map[int64]history.Wait
	calls   map[providerCall]history.ProviderCall
	denials []history.Denial
	// holding is closed when it has got the first lease that it keeps until expiry.
	holding chan struct{}
	// queued is closed when it has got its first place in the queue of a lock.
	queued  chan struct{}
	garbled error
}

// handlerCall identifies a history.Attempt. The time lets the checker see a second call under one lease.
type handlerCall struct {
	token   uint64
	beganNs int64
}

// leaseHandle identifies a history.Hold.
type leaseHandle struct {
	token   uint64
	beganNs int64
}

// providerCall identifies a history.ProviderCall.
type providerCall struct {
	token   uint64
	step    string
	beganNs int64
}

func (ws *Workers) start(name string, concurrency int) (*workerProcess, error) {
	options := ws.options
	options.Name, options.Concurrency, options.Seed = name, concurrency, uint64(ws.draw(1<<30))
	options.Release = ws.drawRelease()
	if ws.CurrentAddrs != nil {
		options.Addrs = ws.CurrentAddrs()
	}
	in, err := json.Marshal(options)
	if err != nil {
		return nil, err
	}
	p := &workerProcess{
		Workers: ws, attempts: make(map[handlerCall]history.Attempt), treeAttempts: make(map[handlerCall]history.TreeAttempt),
		holds: make(map[leaseHandle]history.Hold), told: make(chan struct{}), holding: make(chan struct{}),
		calls: make(map[providerCall]history.ProviderCall), waits: make(map[int64]history.Wait), queued: make(chan struct{}),
	}
	p.command = exec.Command(ws.program[0], ws.program[1:]...)
	p.command.Stdin, p.command.Stderr = bytes.NewReader(in), &p.stderr
	out, err := p.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.life = history.Life{Worker: name, Release: options.Release, BeganNs: ws.recorder.NowNs()}
	if err := localcluster.Spawn(p.command); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.told)
		p.garbled = p.listen(out)
	}()
	return p, nil
}

// listen reads the messages of the program.
func (p *workerProcess) listen(out io.Reader) error {
	noteHolding := sync.OnceFunc(func() { close(p.holding) })
	noteQueued := sync.OnceFunc(func() { close(p.queued) })
	for decoder := json.NewDecoder(out); ; {
		var m worker.Message
		if err := decoder.Decode(&m); err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		} else if err != nil {
			return err
		}
		if m.Hold != nil {
			if m.Hold.Use == "" {
				noteHolding()
			}
			p.holds[leaseHandle{m.Hold.Token, m.Hold.BeganNs}] = *m.Hold
			continue
		}
		if w := m.Wait; w != nil {
			if w.Place > 0 {
				noteQueued()
			}
			p.waits[w.BeganNs] = *w
			continue
		}
		if a := m.TreeAttempt; a != nil {
			p.treeAttempts[handlerCall{a.Token, a.BeganNs}] = *a
			p.treeStartNs.Store(max(p.treeStartNs.Load(), a.BeganNs))
			continue
		}
		if c := m.Call; c != nil {
			p.calls[providerCall{c.Token, c.Step, c.BeganNs}] = *c
			continue
		}
		if m.Denial != nil {
			p.denials = append(p.denials, *m.Denial)
			continue
		}
		a := *m.Attempt
		call := handlerCall{a.Token, a.BeganNs}
		for _, e := range a.Effects[len(p.attempts[call].Effects):] {
			if p.plan(a.Job).Does(e.Act, history.Question) {
				p.people.Go(func() { p.answer(a.Job, e.Value) })
			}
		}
		p.attempts[call] = a
		p.quotaSeen.note(&a)
	}
}

// end ends the program with a signal, and notes its life.
func (p *workerProcess) end(signal syscall.Signal) error {
	p.life.StopNs = p.recorder.NowNs()
	p.life.Lost = p.life.Lost || signal == syscall.SIGKILL
	err := p.command.Process.Signal(signal)
	<-p.told
	ended := p.command.Wait()
	// A program that has hardly begun does not listen to signals yet.
	if status, ok := p.command.ProcessState.Sys().(syscall.WaitStatus); ended != nil && !(ok && status.Signaled() && status.Signal() == signal) {
		p.life.Error = fmt.Sprintf("%v: %.1000s", ended, p.stderr.Bytes())
	}
	p.life.EndNs = p.recorder.NowNs()
	p.recorder.Life(p.life)
	for _, a := range p.attempts {
		p.recorder.Attempt(a)
	}
	for _, a := range p.treeAttempts {
		p.recorder.TreeAttempt(a)
	}
	for _, h := range p.holds {
		p.recorder.Hold(h)
	}
	for _, w := range p.waits {
		p.recorder.Wait(w)
	}
	p.recorder.Metering(history.Metering{Calls: slices.Collect(maps.Values(p.calls)), Denials: p.denials})
	return errors.Join(err, p.garbled)
}
