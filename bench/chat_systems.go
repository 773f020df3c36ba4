package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/work"
)

const chatKind = "chat"

// chatSystem is a node, and a worker that reaches it through a relay.
type chatSystem struct {
	label, settings string
	nodes           *holdfast
	relay           countingRelay
	// nextReply waits for a step of the worker, and returns the message that it replies to.
	nextReply  func(context.Context) (int, error)
	stopWorker func() error
}

func (s *chatSystem) startNode(ctx context.Context, dir string, d disks) error {
	started, err := startHoldfast(ctx, dir, d, 1)
	s.nodes, _ = started.(*holdfast)
	return err
}

func (s *chatSystem) node() *localcluster.Node { return s.nodes.cluster.Nodes()[0] }

func (o *chatOptions) startGo(ctx context.Context, dir string, d disks) (*chatSystem, error) {
	s := &chatSystem{label: "Go", settings: "package work"}
	if err := s.startNode(ctx, dir, d); err != nil {
		return s, err
	}
	if err := s.relay.start(s.node().Addr); err != nil {
		return s, err
	}
	// The client would leave the relay for the address that the leader advertises.
	c, err := client.Dial([]string{s.node().Addr}, client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", s.relay.Addr().String())
	})))
	if err != nil {
		return s, err
	}
	replies := make(chan int)
	w := work.NewWorker(c, work.WithLogger(errorsOnly))
	work.Handle(w, chatKind, func(ctx context.Context, run *work.Run, turns int) (any, error) {
		for turn := 1; turn <= turns; turn++ {
			if err := o.takeTurn(work.Scope(ctx, fmt.Sprint("turn ", turn)), run, replies); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	stop := startWorker(ctx, w)
	s.stopWorker = func() error { return errors.Join(stop(), c.Close()) }
	s.nextReply = func(ctx context.Context) (int, error) {
		select {
		case message := <-replies:
			return message, nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return s, nil
}

func (o *chatOptions) takeTurn(ctx context.Context, run *work.Run, replies chan<- int) error {
	message, err := work.OnSignal[int](ctx, run, "message").Await(ctx)
	if err != nil {
		return err
	}
	_, err = work.Do(ctx, run, "reply", func(ctx context.Context) (string, error) {
		select {
		case replies <- message:
			return strings.Repeat("x", o.replyBytes), nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	})
	return err
}

func (o *chatOptions) startPython(ctx context.Context, dir string, d disks) (*chatSystem, error) {
	s := &chatSystem{label: "Python"}
	python, err := o.pythonWith(ctx, dir, "holdfast_sdk", "../sdk/python")
	if err != nil {
		return s, err
	}
	if err := s.startNode(ctx, dir, d); err != nil {
		return s, err
	}
	if err := s.relay.start(s.node().HTTPAddr); err != nil {
		return s, err
	}
	p := new(sdkProcess)
	s.stopWorker = func() error {
		p.kill()
		return nil
	}
	s.nextReply = func(ctx context.Context) (message int, err error) {
		err = p.read(ctx, &message)
		return message, err
	}
	err = p.start(ctx, python, "sdks/chat.py", "http://"+s.relay.Addr().String(), fmt.Sprint(o.replyBytes))
	s.settings = p.settings
	return s, err
}

func (s *chatSystem) Label() string { return s.label }

func (s *chatSystem) Settings() string {
	return s.settings + "; one worker and one node, with default options"
}

func (s *chatSystem) Close() (err error) {
	if s.stopWorker != nil {
		err = s.stopWorker()
	}
	if s.relay.Listener != nil {
		err = errors.Join(err, s.relay.Close())
	}
	if s.nodes != nil {
		err = errors.Join(err, s.nodes.Close())
	}
	return err
}

// countingRelay forwards TCP connections, and counts their bytes in both directions.
type countingRelay struct {
	net.Listener
	bytes atomic.Int64
}

func (r *countingRelay) start(target string) (err error) {
	if r.Listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		return err
	}
	go func() {
		for from, err := r.Accept(); err == nil; from, err = r.Accept() {
			go r.forward(from, target)
		}
	}()
	return nil
}

func (r *countingRelay) forward(from net.Conn, target string) {
	to, err := net.Dial("tcp", target)
	if err != nil {
		_ = from.Close() // the worker reports it
		return
	}
	pass := func(source, sink net.Conn) {
		_, _ = io.Copy(sink, io.TeeReader(source, r)) // it ends with either connection
		_ = sink.Close()
	}
	go pass(from, to)
	pass(to, from)
}

// Write counts bytes that have been read.
func (r *countingRelay) Write(data []byte) (int, error) {
	r.bytes.Add(int64(len(data)))
	return len(data), nil
}
