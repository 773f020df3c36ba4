package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func streamsCommand() *cobra.Command {
	var dirs []string
	var s streams
	cmd := &cobra.Command{
		Use:   "streams",
		Short: "Measure output streams",
		Long: `Runs many jobs at once on a cluster of three nodes. Each writes tokens to a stream at
a fixed rate, and a reader follows it as server-sent events, at each node in turn. It measures
the time from the write of each token to its arrival, and the memory of the nodes.`,
		Example: "  go run . streams\n  go run . streams --runs 100 --time 10s",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&dirs, "disks", []string{os.TempDir()}, "`directories` for the nodes' data")
	flags.IntVar(&s.runs, "runs", 1000, "`number` of jobs that stream at once")
	flags.IntVar(&s.rate, "rate", 50, "`tokens` per second of each job")
	flags.IntVar(&s.readers, "readers", 1000, "`number` of the jobs that have a reader")
	flags.DurationVar(&s.time, "time", 30*time.Second, "how long each job streams")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if s.readers = min(s.readers, s.runs); s.readers < 1 || s.rate < 1 || s.rate > 1000 || s.time < time.Second {
			return errors.New("--runs and --readers must be at least 1, --rate between 1 and 1000, and --time at least 1s")
		}
		dir, d, remove, err := makeDirs(dirs)
		defer remove()
		if err != nil {
			return err
		}
		started, err := startHoldfast(cmd.Context(), dir, d, 3)
		if started != nil {
			defer func() { err = errors.Join(err, started.Close()) }()
		}
		if err != nil {
			return err
		}
		s.holdfast = started.(*holdfast)
		return s.measure(cmd.Context(), cmd.OutOrStdout())
	}
	return cmd
}

// token is as long as an average token of a language model.
const token = "abc "

type streams struct {
	*holdfast
	runs, rate, readers int
	time                time.Duration

	// written has, for each job, when it wrote each token. The mutex of the job guards it.
	written []writeTimes
}

type writeTimes struct {
	sync.Mutex
	at []time.Time
}

func (s *streams) tokens() int { return int(s.time.Seconds() * float64(s.rate)) }

func (s *streams) measure(ctx context.Context, out io.Writer) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	before, err := s.Memory(ctx)
	if err != nil {
		return err
	}
	s.written = make([]writeTimes, s.runs)
	delays := make([][]time.Duration, s.readers)
	var reading errgroup.Group
	for i := range s.runs {
		if _, err := work.Submit(ctx, s.Client, "agent", i, work.ID(strconv.Itoa(i))); err != nil {
			return err
		}
		if i < s.readers {
			reading.Go(func() (err error) { delays[i], err = s.read(ctx, i); return err })
		}
	}
	// The cluster has streams once it accepts a token.
	for _, err := s.CreateStreamToken(ctx, "0", "answer", 0); err != nil; _, err = s.CreateStreamToken(ctx, "0", "answer", 0) {
		if !retry.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
	w := work.NewWorker(s.Client, work.WithConcurrency(s.runs), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "agent", func(ctx context.Context, run *work.Run, job int) (any, error) {
		return work.Do(ctx, run, "answer", func(ctx context.Context) (any, error) { return nil, s.write(work.Stream(ctx, run, "answer"), job) })
	})
	began := time.Now()
	go w.Run(ctx)
	if err := reading.Wait(); err != nil {
		return err
	}
	took := time.Since(began)
	after, err := s.Memory(ctx)
	if err != nil {
		return err
	}
	state, err := gauge(ctx, "http://"+s.cluster.Nodes()[0].HTTPAddr+"/metrics", "holdfast_state_stream_bytes")
	all := slices.Sorted(slices.Values(slices.Concat(delays...)))
	ms := func(share float64) string { return short(all[int(share*float64(len(all)-1))].Seconds() * 1000) }
	fmt.Fprintf(out, "%d runs, %d readers: %s tokens/s\ndelay: p50 %s ms, p99 %s ms, longest %s ms\n", s.runs, s.readers, short(float64(s.runs*s.tokens())/took.Seconds()), ms(0.5), ms(0.99), ms(1))
	fmt.Fprintf(out, "state: %s bytes a token\nresident memory of a node: %d MB before, %d MB after\n", short(float64(state)/float64(s.runs*s.tokens())), before/3e6, after/3e6)
	return err
}

// write keeps to the job's schedule, and counts a token's delay from when it was due.
func (s *streams) write(stream io.Writer, job int) error {
	interval, times := time.Second/time.Duration(s.rate), &s.written[job]
	due := time.Now().Add(rand.N(interval))
	for range s.tokens() {
		due = due.Add(interval)
		time.Sleep(time.Until(due))
		times.Lock()
		times.at = append(times.at, due)
		times.Unlock()
		if _, err := io.WriteString(stream, token); err != nil {
			return err
		}
	}
	return nil
}

// read returns the delay of each token of a job.
func (s *streams) read(ctx context.Context, job int) (delays []time.Duration, err error) {
	url := fmt.Sprintf("http://%s/api/v1/FollowStream?job_id=%d&stream=answer", s.cluster.Nodes()[job%3].HTTPAddr, job)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	times := &s.written[job]
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		var chunk registry.StreamChunk
		if data, ok := strings.CutPrefix(lines.Text(), "data: "); !ok || json.Unmarshal([]byte(data), &chunk) != nil {
			continue
		}
		if chunk.Gap || chunk.Reset {
			return nil, fmt.Errorf("job %d has a gap or a reset", job)
		}
		times.Lock()
		for _, at := range times.at[len(delays):][:len(chunk.Text)/len(token)] {
			delays = append(delays, time.Since(at))
		}
		times.Unlock()
	}
	if len(delays) != s.tokens() {
		return nil, fmt.Errorf("the reader of job %d got %d tokens of %d (%s)", job, len(delays), s.tokens(), response.Status)
	}
	return delays, nil
}
