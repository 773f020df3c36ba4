// Package listener is the worker process of the conversations workload. Its jobs pass the messages
// that they have read from one generation to the next, and return them all.
package listener

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

// longestStep is the time in which signals and faults can arrive during a step.
const longestStep = 20 * time.Millisecond

type listener struct {
	mu  sync.Mutex
	out *json.Encoder
}

// Run works until ctx is done, and prints its reports to out.
func Run(ctx context.Context, out io.Writer) error {
	leaseTTL, err := time.ParseDuration(os.Getenv("LEASE_TTL_MS") + "ms")
	if err != nil {
		return err
	}
	cluster, err := client.Dial(strings.Split(os.Getenv("HOLDFAST_ADDRS"), ","), client.WithAttemptTimeout(time.Second))
	if err != nil {
		return err
	}
	defer cluster.Close()
	l := &listener{out: json.NewEncoder(out)}
	worker := work.NewWorker(cluster, work.WithConcurrency(8), work.WithLeaseTTL(leaseTTL), work.WithDrainTimeout(200*time.Millisecond))
	work.HandleWith(worker, history.ConversationKind, l.handle, work.HandlerVersion(1))
	l.report(history.Report{Type: history.ReportReady})
	return worker.Run(ctx)
}

func (l *listener) report(report history.Report) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.out.Encode(report) // fails only if the harness has exited
}

func (l *listener) handle(ctx context.Context, run *work.Run, c history.Conversation) (history.Conversation, error) {
	token := run.Lease().Fence().FencingToken
	l.report(history.Report{Type: history.ReportBegan, Name: c.Key, Job: run.ID(), Token: token, Continues: c.Continues})
	for turn := range c.PerGeneration {
		scope := work.Scope(ctx, fmt.Sprint(turn))
		message, err := work.OnSignal[history.Message](scope, run, history.MessageSignal).Await(scope)
		if err != nil {
			return c, err
		}
		_, err = work.Do(scope, run, "echo", func(ctx context.Context) (int, error) {
			time.Sleep(rand.N(longestStep))
			return fmt.Fprint(work.Stream(ctx, run, history.MessageSignal), message)
		})
		if err != nil {
			return c, err
		}
		// The report releases the sender's next message, which then races with the end of the generation.
		l.report(history.Report{Type: history.ReportReceived, Name: c.Key, Job: run.ID(), Token: token, Message: message})
		c.Read = append(c.Read, message)
		if message.Sender == history.Closer {
			return c, nil
		}
	}
	if c.Continues+1 == c.Generations {
		return c, nil
	}
	c.Continues++
	return c, work.ContinueAsNew(ctx, run, c)
}
