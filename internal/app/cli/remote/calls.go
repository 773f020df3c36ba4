package remote

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// Calls returns the RunE of a command that calls the cluster within --timeout.
func (c *Connector) Calls(body func(ctx context.Context, s Server, args []string) error) func(*cobra.Command, []string) error {
	// Read the timeout late: the flags are not parsed yet.
	return func(cmd *cobra.Command, args []string) error { return c.CallsWithin(c.Timeout, body)(cmd, args) }
}

// CallsWithin is like [Connector.Calls] with an explicit timeout.
func (c *Connector) CallsWithin(limit time.Duration, body func(ctx context.Context, s Server, args []string) error) func(*cobra.Command, []string) error {
	return c.CallsWith(limit, body, client.WithoutSessions())
}

// CallsWith is like [Connector.CallsWithin] with explicit client options. By default the client uses a
// session, so that it can repeat a write whose response was lost.
func (c *Connector) CallsWith(limit time.Duration, body func(ctx context.Context, s Server, args []string) error, options ...client.Option) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, cancel := context.WithTimeout(registry.WithAuthor(cmd.Context(), author()), limit)
		defer cancel()
		patience := time.AfterFunc(SilentFor, func() {
			// Commands with a longer timeout are expected to block.
			if limit == c.Timeout {
				c.term.Notice("no response from %s yet, still trying", strings.Join(c.Addrs, ", "))
			}
		})
		err := c.WithClient(func(s Server) error {
			defer patience.Stop()
			err := body(ctx, s, args)
			c.lookForArchive(ctx, s, err)
			return err
		}, options...)
		if _, partial := errors.AsType[PartialError](err); registry.CodeOf(err) == registry.CodeNoLeader && !partial {
			return c.countAnswers(cmd.Context(), err)
		}
		return err
	}
}

// lookForArchive sets HasArchive if err is about a job that retention may have deleted.
func (c *Connector) lookForArchive(ctx context.Context, s Server, err error) {
	if registry.CodeOf(err) != registry.CodeNotFound || c.term.Format != ui.FormatText {
		return
	}
	// A field names a missing part of an existing job, and a merged submission never was a job.
	if missing := registry.AsError(err).Fields; missing.ProcessID != "" && missing.Field == "" && missing.MergedInto == "" {
		status, _ := s.GetArchive(ctx) // the call only improves a hint
		c.HasArchive = status.ID != ""
	}
}

// author identifies the user who runs the command, for example "ann@laptop".
func author() string {
	name := "unknown"
	if current, err := user.Current(); err == nil {
		name = current.Username
	}
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}

const (
	// SilentFor is how long a command waits for a response before it prints a notice.
	SilentFor = 3 * time.Second
	// AnswerWithin is the timeout for probing whether a node is reachable.
	AnswerWithin = time.Second
	// statusWithin is well above the two seconds for which a node's status waits for a silent member.
	statusWithin = 5 * time.Second
)

// countAnswers rewrites a NoLeader error to say how many nodes are reachable and what they are
// waiting for.
func (c *Connector) countAnswers(ctx context.Context, err error) error {
	waiting := make(chan string, len(c.Addrs))
	for _, addr := range c.Addrs {
		go func() {
			status, err := c.Probe(ctx, addr)
			if err == nil && status.Waiting == "" {
				status.Waiting = "the cluster was briefly without a leader"
			}
			waiting <- status.Waiting
		}()
	}
	answers, why := 0, ""
	for range c.Addrs {
		if said := <-waiting; said != "" {
			answers, why = answers+1, ": "+said
		}
	}
	refusal := *registry.AsError(err)
	refusal.Message = fmt.Sprintf("%d of %d nodes are reachable, but none is the leader%s", answers, len(c.Addrs), why)
	if answers == 0 {
		refusal.Message = fmt.Sprintf("none of %d nodes is reachable: %v", len(c.Addrs), err)
	}
	return &refusal
}

// PartialError is the error of a command that has made some of its changes, or may have. Its code
// describes only the call that failed, so it gets no hint such as "nothing was changed".
type PartialError struct{ Err error }

func (e PartialError) Error() string { return e.Err.Error() }
func (e PartialError) Unwrap() error { return e.Err }

// Walks is like [Connector.Calls] for a command that makes many calls. --timeout limits the retries of
// each, and the whole command only if it is given on the command line.
func (c *Connector) Walks(body func(ctx context.Context, s Server, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return c.CallsWithin(registry.MaxDelayMs*time.Millisecond, func(ctx context.Context, s Server, args []string) error {
			ctx, cancel := c.WithTypedTimeout(ctx, cmd)
			defer cancel()
			return body(ctx, s, args)
		})(cmd, args)
	}
}

// Waits returns the RunE of a command that blocks until it has a result or is interrupted.
// --timeout applies only if it is given on the command line.
func (c *Connector) Waits(body func(ctx context.Context, s Server, w Streams, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, cancel := c.WithTypedTimeout(cmd.Context(), cmd)
		defer cancel()
		return c.WithClient(func(s Server) error {
			w, ok := s.(Streams)
			if !ok {
				return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "this registry does not support streams")
			}
			// Without this notice, a wrong address would look like an idle process.
			defer time.AfterFunc(SilentFor, func() { c.complainOfSilence(ctx, s) }).Stop()
			err := body(ctx, s, w, args)
			c.lookForArchive(ctx, s, err)
			return err
		}, client.WithoutSessions())
	}
}

// WithTypedTimeout applies --timeout only if it was given on the command line.
func (c *Connector) WithTypedTimeout(ctx context.Context, cmd *cobra.Command) (context.Context, context.CancelFunc) {
	if _, elsewhere := c.env.Sources["timeout"]; cmd.Flags().Changed("timeout") && !elsewhere {
		return context.WithTimeout(ctx, c.Timeout)
	}
	return ctx, func() {}
}

// complainOfSilence prints a notice if no node is reachable.
func (c *Connector) complainOfSilence(ctx context.Context, s Server) {
	ctx, cancel := context.WithTimeout(ctx, AnswerWithin)
	defer cancel()
	if _, err := s.ClusterStatus(ctx); registry.CodeOf(err) == registry.CodeNoLeader {
		c.term.Notice("no response yet, still trying: %v", err)
	}
}

// Interrupted reports whether err was caused by the cancellation or expiry of ctx.
func Interrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, ctx.Err())
}

// Get makes one read within --timeout, for a command that prompts or waits between its calls.
func Get[T any](c *Connector, cmd *cobra.Command, read func(Server, context.Context) (T, error)) (result T, err error) {
	err = c.Calls(func(ctx context.Context, s Server, _ []string) (err error) {
		result, err = read(s, ctx)
		return err
	})(cmd, nil)
	return result, err
}
