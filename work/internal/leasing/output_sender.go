package leasing

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// GatherTime is the interval between a worker's writes of text, unless a job is waiting for one.
	GatherTime = 50 * time.Millisecond
	// maxSentBytes keeps a call below the limit for requests.
	maxSentBytes = registry.MaxRequestBytes / 4
	// sendTimeout bounds one call, after which the writes of lost leases are left out.
	sendTimeout = 10 * time.Second
)

// OutputSender sends the text of all of a worker's jobs, one call at a time. Its goroutine runs only
// while there is text. Spec 10.4.
type OutputSender struct {
	// mu guards these fields and every outbox.
	mu sync.Mutex
	// ctx is canceled when the worker must stop writing.
	ctx context.Context
	// ready has the outboxes with unsent text.
	ready   []*outbox
	running bool
	// flush cuts the gathering short.
	flush chan struct{}
}

// outbox has the unsent text of one attempt.
type outbox struct {
	attempt *Attempt
	texts   []unsentText
	// queued and sent count bytes of text. Dropped text counts as sent.
	queued, sent int
	sequence     uint64
	listed       bool
	// progress is closed when sent grows.
	progress chan struct{}
}

// unsentText is a text that may still grow, and then has its bytes in data.
type unsentText struct {
	registry.StreamText
	data []byte
}

// Begin is called when the worker starts.
func (s *OutputSender) Begin(writeCtx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ctx = writeCtx
}

// QueueText hands text to the worker's sender. It does not block.
func (a *Attempt) QueueText(t registry.StreamText) {
	s := &a.Shared.Sender
	if a.OnlyReplays {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o := a.outbox.Load()
	if o == nil {
		o = &outbox{attempt: a, progress: make(chan struct{})}
		a.outbox.Store(o)
	}
	o.add(t)
	if !o.listed {
		o.listed, s.ready = true, append(s.ready, o)
	}
	if !s.running {
		s.running, s.flush = true, make(chan struct{}, 1)
		go a.Shared.sendText(s.ctx, s.flush)
	}
}

// add merges a text into the last one of its stream, if that is from the same run of the same source.
func (o *outbox) add(t registry.StreamText) {
	o.queued += len(t.Text)
	for i := len(o.texts) - 1; i >= 0 && !t.First; i-- {
		if last := &o.texts[i]; last.Stream == t.Stream {
			if last.Source != t.Source || len(last.data)+len(t.Text) > registry.MaxStreamWriteBytes {
				break
			}
			last.data = append(last.data, t.Text...)
			return
		}
	}
	o.texts = append(o.texts, unsentText{t, []byte(t.Text)})
}

// take removes the texts for the next write. size includes their names.
func (o *outbox) take() (write registry.StreamWrite, size int) {
	o.sequence++
	write = registry.StreamWrite{ProcessID: o.attempt.Granted.ProcessID, Fence: *o.attempt.Granted.Fence(), Sequence: o.sequence}
	for _, t := range o.texts {
		next := len(t.data) + len(t.Stream) + len(t.Source) + 16
		if len(write.Texts) == registry.MaxStreamWrites || size > 0 && size+next > registry.MaxStreamWriteBytes {
			break
		}
		t.Text, size = string(t.data), size+next
		write.Texts = append(write.Texts, t.StreamText)
	}
	o.texts = slices.Delete(o.texts, 0, len(write.Texts))
	return write, size + len(write.ProcessID) + 64
}

// AwaitOutbox blocks while an attempt has too much unsent text.
func (a *Attempt) AwaitOutbox() error {
	a.FlushText(registry.MaxStreamWriteBytes)
	return a.Lease.Err()
}

// FlushText returns once all but the last except bytes of the text so far are stored, or the lease is
// lost.
func (a *Attempt) FlushText(except int) {
	o, s := a.outbox.Load(), &a.Shared.Sender
	if o == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for goal := o.queued - except; o.sent < goal && a.Lease.Err() == nil; s.mu.Lock() {
		progress := o.progress
		select {
		case s.flush <- struct{}{}:
		default:
		}
		s.mu.Unlock()
		select {
		case <-progress:
		case <-a.Lease.Context().Done():
		}
	}
}

// sendText runs until no job has text left.
func (s *Shared) sendText(ctx context.Context, flush <-chan struct{}) {
	for {
		gathered := time.NewTimer(GatherTime)
		outboxes, writes, more := s.Sender.take()
		if len(writes) == 0 {
			gathered.Stop()
			return
		}
		s.writeStreams(ctx, outboxes, writes)
		s.Sender.acknowledge(outboxes, writes)
		if !more {
			select {
			case <-gathered.C:
			case <-flush:
			case <-ctx.Done():
			}
		}
		gathered.Stop()
	}
}

// take returns the writes of the next call. If there are none, the sender's goroutine must stop.
func (s *OutputSender) take() (outboxes []*outbox, writes []registry.StreamWrite, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for bytes := 0; len(writes) < min(len(s.ready), registry.MaxStreamWrites) && bytes < maxSentBytes; {
		o := s.ready[len(writes)]
		write, size := o.take()
		outboxes, writes, bytes = append(outboxes, o), append(writes, write), bytes+size
	}
	s.ready, s.running = slices.Delete(s.ready, 0, len(writes)), len(writes) > 0
	for _, o := range outboxes {
		if o.listed = len(o.texts) > 0; o.listed {
			s.ready = append(s.ready, o)
		}
	}
	return outboxes, writes, len(s.ready) > 0
}

func (s *OutputSender) acknowledge(outboxes []*outbox, writes []registry.StreamWrite) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, o := range outboxes {
		for _, t := range writes[i].Texts {
			o.sent += len(t.Text)
		}
		close(o.progress)
		o.progress = make(chan struct{})
	}
}

// writeStreams repeats a call until it has a result, or all its leases are lost.
func (s *Shared) writeStreams(writeCtx context.Context, outboxes []*outbox, writes []registry.StreamWrite) {
	for tries := 1; ; tries++ {
		var attempts []*Attempt
		var leased []registry.StreamWrite
		for i, o := range outboxes {
			if o.attempt.Lease.Err() == nil {
				attempts, leased = append(attempts, o.attempt), append(leased, writes[i])
			}
		}
		if len(attempts) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(writeCtx, sendTimeout)
		streams, err := AsStreams(s.Registry)
		var rejected []error
		if err == nil {
			rejected, err = streams.WriteStreams(ctx, leased)
		}
		cancel()
		if retry.Transient(err) && retry.Sleep(writeCtx, retry.Delay(registry.AsError(err), tries)) {
			continue
		}
		if half := len(writes) / 2; half > 0 && rules.RejectedByProxy(err) {
			s.writeStreams(writeCtx, outboxes[:half], writes[:half])
			s.writeStreams(writeCtx, outboxes[half:], writes[half:])
			return
		}
		for i, a := range attempts {
			if err == nil {
				a.warnOfDroppedText(rejected[i])
			} else {
				a.warnOfDroppedText(err)
			}
		}
		return
	}
}

// warnOfDroppedText logs an error once per job kind. A job that is no longer this attempt's is reported
// when the attempt ends.
func (a *Attempt) warnOfDroppedText(err error) {
	switch code := registry.CodeOf(err); code {
	case 0, registry.CodeFenced, registry.CodeTerminal, registry.CodeNotFound:
	default:
		if _, warned := a.Shared.warned.LoadOrStore([2]string{code.String(), a.Kind()}, true); !warned {
			a.Shared.Logger.Warn("dropped the text of an output stream", "job", a.ID(), "kind", a.Kind(), "error", err)
		}
	}
}

// AsStreams returns an error if the registry has no streams.
func AsStreams(r registry.Registry) (registry.Streams, error) {
	if streams, ok := r.(registry.Streams); ok {
		return streams, nil
	}
	return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the registry does not implement registry.Streams")
}
