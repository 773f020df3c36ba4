package sdkload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/work"
)

// sendTimeout bounds one request of a sender.
const sendTimeout = time.Second

// topic is a key, and how its messages are sent.
type topic struct {
	history.Conversation
	// Each of the senders has at most window unread messages. With 1, the next message races with the
	// end of the generation that has read the previous one. With more, some are always left over.
	senders, window int
}

var topics = []topic{
	{history.Conversation{Key: "endless-busy", PerGeneration: 2}, 2, 4},
	{history.Conversation{Key: "endless-quiet", PerGeneration: 1}, 1, 1},
	{history.Conversation{Key: "short-busy", PerGeneration: 3, Generations: 1}, 2, 4},
	{history.Conversation{Key: "short-quiet", PerGeneration: 2, Generations: 1}, 1, 1},
	{history.Conversation{Key: "both-busy", PerGeneration: 2, Generations: 3}, 2, 4},
	{history.Conversation{Key: "both-quiet", PerGeneration: 1, Generations: 3}, 1, 1},
}

// endless reports whether the key has only one job, whose ID it is.
func (t topic) endless() bool { return t.Generations == 0 }

func (t topic) options(id string) []work.Option {
	return []work.Option{work.ID(id), work.Label("key", t.Key), work.Attempts(0), work.Backoff(50*time.Millisecond, 500*time.Millisecond)}
}

// sender identifies one sender of a key.
type sender struct {
	key    string
	number int
}

func (c *Conversations) dialNodes() error {
	reconnect := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval}, MinConnectTimeout: sendTimeout}
	for _, addr := range c.Addrs {
		node, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(reconnect))
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)
	}
	return nil
}

// converse runs the senders of a key until load is done, and then sends its last message.
func (c *Conversations) converse(ctx, load context.Context, t topic) error {
	defer c.update(func() { c.open-- })
	if t.endless() {
		err := persist(ctx, func(ctx context.Context) error {
			_, err := work.Submit(ctx, c.cluster, history.ConversationKind, t.Conversation, t.options(t.Key)...)
			return err
		})
		if err != nil {
			return fmt.Errorf("submit %s: %w", t.Key, err)
		}
	}
	var senders sync.WaitGroup
	for number := range t.senders {
		senders.Go(func() { c.runSender(ctx, load, t, sender{t.Key, number}) })
	}
	senders.Wait()
	c.send(ctx, t, history.Message{Sender: history.Closer, Number: 1}, history.ReportSent)
	return nil
}

// runSender sends one message after another. It follows every other one with a repeat.
func (c *Conversations) runSender(ctx, load context.Context, t topic, from sender) {
	for number, heard := 1, 0; ; number++ {
		c.await(load, func() bool {
			heard = c.heard[from]
			return number-heard <= t.window
		})
		retry.Sleep(load, c.between(0, 60*time.Millisecond))
		if load.Err() != nil {
			return
		}
		c.send(ctx, t, history.Message{Sender: from.number, Number: number}, history.ReportSent)
		if c.draw(2) == 0 {
			continue
		}
		// A recent message may be unread. Even an old one is among the request IDs that a job retains.
		reach := []int{2 * t.window, 1000}[c.draw(2)]
		repeat := history.Message{Sender: from.number, Number: number - c.draw(min(number, reach))}
		if !t.endless() || repeat.Number > heard-t.PerGeneration {
			c.send(ctx, t, repeat, history.ReportRepeated)
			continue
		}
		c.send(ctx, t, repeat, history.ReportRepeatedLate)
		c.update(func() { delete(c.goals, repeatedLate) })
	}
}

// send sends a message until it has a definite response, and records that.
func (c *Conversations) send(ctx context.Context, t topic, message history.Message, as history.ReportType) {
	id := fmt.Sprint(t.Key, ".", message.Sender, ".", message.Number)
	report := history.Report{Type: as, Process: "sender", Name: t.Key, Message: message, Retries: -1}
	err := persist(ctx, func(ctx context.Context) error {
		report.Retries++
		if t.endless() {
			return c.signalJob(ctx, t.Key, id, message)
		}
		_, err := work.SignalOrSubmit(ctx, c.cluster, history.ConversationKind, t.Key, t.Conversation, history.MessageSignal, message, t.options(id)...)
		return err
	})
	if err != nil {
		report.Error = err.Error()
	}
	c.Recorder.Report(report)
}

// signalJob calls the job API of a random node.
func (c *Conversations) signalJob(ctx context.Context, job, requestID string, message history.Message) error {
	value, err := json.Marshal(message)
	if err != nil {
		return err
	}
	node := pb.NewJobsClient(c.nodes[c.draw(len(c.nodes))])
	_, err = node.SignalJob(ctx, &pb.SignalJobRequest{JobId: job, Name: history.MessageSignal, Value: value, RequestId: requestID})
	if err == nil {
		return nil
	}
	if response, ok := wire.ErrorFromStatus(err); ok {
		return response
	}
	return registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "%v", err)
}

// persist repeats a call until it has a definite response, or ctx is done.
func persist(ctx context.Context, call func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, sendTimeout)
		err := call(attempt)
		timedOut := err != nil && attempt.Err() != nil || errors.Is(err, context.DeadlineExceeded)
		cancel()
		if !timedOut && !retry.Transient(err) || !retry.Sleep(ctx, pollInterval) {
			return err
		}
	}
}
