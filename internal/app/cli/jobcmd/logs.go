package jobcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (g *group) jobLogs() *cobra.Command {
	var query registry.StreamQuery
	var follow, allAttempts bool
	cmd := &cobra.Command{
		Use:   "logs ID",
		Short: "Print or follow an output stream of a job",
		Long: `Prints the text that a job's handler has written to an output stream, without the text of steps
that were retried, unless --all-attempts is given. --stream is needed only if the job has several
streams. A stream retains its latest 1 MiB, until the nodes' --stream-retention has passed after
the job has finished.

With --follow it prints text as it arrives, until the job finishes, and survives node failures and
leader changes. A notice on stderr says when a retry makes earlier text obsolete. The exit code then
reflects the outcome: 0 succeeded, 5 failed, 6 canceled, 7 abandoned. There is no time limit unless
--timeout is given on the command line.

On a terminal, control characters are escaped. With --output json it prints each chunk as a line
{"text", "source", "reset", "gap", "cursor"}; --after resumes at such a cursor.`,
		Example: "  holdfast job logs research-7\n  holdfast job logs -f research-7 --stream answer\n  holdfast job logs -f research-7 --output json",
		Args:    cmdline.JobSubject.OneID(),
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "print new text until the job finishes")
	cmd.Flags().BoolVar(&allAttempts, "all-attempts", false, "also print the text of attempts that were retried, as for the stream log")
	cmd.Flags().StringVar(&query.Stream, "stream", "", "`name` of the stream (default the job's only one)")
	cmd.Flags().StringVar(&query.Cursor, "after", "", "only text after this `cursor`, from --output json")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := rules.ValidateStreamName(query.Stream); err != nil && cmd.Flags().Changed("stream") {
			return cmdline.BadFlag("--stream", err)
		}
		return g.conn.Waits(func(ctx context.Context, s remote.Server, _ remote.Streams, args []string) error {
			query.ProcessID = args[0]
			err := g.showLogs(ctx, s, query, follow, allAttempts)
			if err != nil && follow && ctx.Err() != nil {
				return fmt.Errorf("job `%s` has not finished: --timeout expired or the wait was interrupted (%w)", args[0], ctx.Err())
			}
			return err
		})(cmd, args)
	}
	return cmd
}

func (g *group) showLogs(ctx context.Context, s remote.Server, query registry.StreamQuery, follow, allAttempts bool) (err error) {
	out := g.newStreamPrinter(follow || allAttempts)
	out.allAttempts = allAttempts
	if query.Stream == "" {
		if query.Stream, err = onlyStream(ctx, s, query.ProcessID, follow); err != nil {
			return err
		}
	}
	if follow {
		query.WaitMs = streamWaitMs
	}
	// work.Follow would not tell the outcome of the generation that it has followed.
	var page registry.StreamPage
	for more := true; more && err == nil; more = !page.State.Terminal() && (follow || len(page.Chunks) > 0) {
		page, err = readStream(ctx, s, query, follow)
		for _, chunk := range page.Chunks {
			err = cmp.Or(err, out.add(chunk))
		}
		query.Cursor = page.Cursor
	}
	if err = cmp.Or(err, out.finish()); err != nil {
		return err
	}
	switch {
	case out.sawChunk || slices.Contains(page.Streams, query.Stream):
	case len(page.Streams) > 0:
		g.term.Notice("job %s has no stream %q; it has %s", query.ProcessID, query.Stream, cmdline.Listed(page.Streams))
	default:
		g.term.Notice("job %s has written no output", query.ProcessID)
	}
	if !follow {
		return nil
	}
	if page.State != registry.StateCompleted {
		g.term.Notice("the run of job %s that wrote this output has ended as %s", query.ProcessID, page.State)
	}
	return cmdline.ExitFor(page.State)
}

const (
	// anyStream is the name under which a job is asked for its streams. It need not exist.
	anyStream = "output"
	// streamPollMs is how often that is repeated, because a long poll waits for only one stream.
	streamPollMs = 250
	// streamWaitMs bounds how long a reader stays with a node that has stopped responding.
	streamWaitMs = 5000
)

// onlyStream returns the name of a job's stream, or anyStream if it has none. With wait, it waits for
// the first one for as long as the job runs.
func onlyStream(ctx context.Context, s remote.Server, id string, wait bool) (string, error) {
	for {
		query := registry.StreamQuery{ProcessID: id, Stream: anyStream}
		if wait {
			query.WaitMs = streamPollMs
		}
		switch page, err := readStream(ctx, s, query, wait); {
		case err != nil:
			return "", err
		case len(page.Streams) > 1:
			return "", fmt.Errorf("job `%s` has the streams %s: choose one with --stream", id, cmdline.Listed(page.Streams))
		case len(page.Streams) == 1:
			return page.Streams[0], nil
		case !wait || page.State.Terminal() || len(page.Chunks) > 0:
			return anyStream, nil
		}
	}
}

// readStream reads a page. If patient, it outlasts an outage that is longer than the client's retries.
func readStream(ctx context.Context, s remote.Server, query registry.StreamQuery, patient bool) (registry.StreamPage, error) {
	for tries := 1; ; tries++ {
		page, err := s.ReadStream(ctx, query)
		if !patient || !retry.Transient(err) || !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			return page, err
		}
	}
}

// A streamPrinter prints the chunks of one stream.
type streamPrinter struct {
	term     *ui.Terminal
	terminal bool
	// allAttempts means that a retry makes no text obsolete.
	allAttempts bool
	// transcript holds the text until the end. It is nil if text is printed as it arrives.
	transcript *work.Transcript
	// printed has the sources whose text is in the output, and has not been called obsolete.
	printed           map[string]bool
	midLine, sawChunk bool
}

func (g *group) newStreamPrinter(live bool) *streamPrinter {
	p := &streamPrinter{term: g.term, terminal: ui.IsTerminal(g.term.Stdout), printed: make(map[string]bool)}
	if !live {
		p.transcript = new(work.Transcript)
	}
	return p
}

func (p *streamPrinter) add(chunk registry.StreamChunk) error {
	p.sawChunk = true
	if p.term.Format == ui.FormatJSON {
		return p.term.EmitLine(chunk, nil)
	}
	if retried := chunk.Reset && p.printed[chunk.Source]; chunk.Gap || retried {
		// Two attempts must not read as one line, even where stderr is not shown.
		if err := p.endLine(); err != nil {
			return err
		}
		delete(p.printed, chunk.Source)
		switch {
		case chunk.Gap:
			p.term.Notice("earlier text was dropped, because of the stream's size limit or retention, or a restart or `continue --from`")
		case p.allAttempts:
		case strings.HasPrefix(chunk.Source, "/"):
			p.term.Notice("the handler is running again: the text that follows replaces what it wrote after its last step")
		default:
			p.term.Notice("step %s is running again: ignore its earlier text", chunk.Source)
		}
	}
	if p.transcript != nil {
		p.transcript.Add(chunk)
		return nil
	}
	if chunk.Text != "" {
		p.printed[chunk.Source] = true
	}
	return p.write(chunk.Text)
}

// finish prints what was held back. A file gets exactly the text, without a final line break.
func (p *streamPrinter) finish() (err error) {
	if p.transcript != nil {
		err = p.write(p.transcript.String())
	}
	if err == nil && p.terminal {
		err = p.endLine()
	}
	return err
}

func (p *streamPrinter) endLine() error {
	if !p.midLine {
		return nil
	}
	return p.write("\n")
}

func (p *streamPrinter) write(text string) error {
	if p.terminal {
		text = escapeControls(text)
	}
	if text == "" {
		return nil
	}
	p.midLine = !strings.HasSuffix(text, "\n")
	_, err := io.WriteString(p.term.Stdout, text)
	return err
}

// escapeControls keeps a job's text from controlling the terminal, and from hiding or reordering
// what is on it. It works on single characters, because a chunk may end within an escape sequence.
func escapeControls(text string) string {
	var safe strings.Builder
	for _, r := range text {
		switch {
		case r == '\r': // mostly part of a line break
		case r == '\n' || r == '\t' || !unicode.In(r, unicode.Cc, unicode.Bidi_Control):
			safe.WriteRune(r)
		case r <= unicode.MaxLatin1:
			fmt.Fprintf(&safe, `\x%02x`, r)
		default:
			fmt.Fprintf(&safe, `\u%04x`, r)
		}
	}
	return safe.String()
}
