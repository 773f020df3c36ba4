package work_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func (s script) say(ctx context.Context, text string) {
	fmt.Fprint(work.Stream(ctx, s.run, "out"), text)
}

// speak runs a step that writes its name and the number of its run, and then fails for its first runs.
func (s script) speak(ctx context.Context, name string, failures int) error {
	_, err := work.Do(ctx, s.run, name, func(ctx context.Context) (any, error) {
		run := s.note(name)
		s.say(ctx, fmt.Sprint(name, run, " "))
		if run <= failures {
			return nil, errors.New("overloaded")
		}
		return nil, nil
	})
	return err
}

// follow returns a job's transcript, and all the text that was stored.
func follow(t *testing.T, r work.Registry, id string) (transcript, stored string) {
	t.Helper()
	var whole work.Transcript
	for chunk, err := range work.Follow(t.Context(), r, id, "out", "") {
		check(t, err)
		whole.Add(chunk)
		stored += chunk.Text
	}
	return whole.String(), stored
}

func (s *scenario) streamed(transcript, stored string) {
	s.Helper()
	if got, gotStored := follow(s.T, s.r, "job"); got != transcript || gotStored != stored {
		s.Errorf("the transcript is %.200q of the text %.200q, want %.200q of %.200q\n%s", got, gotStored, transcript, stored, s.logged())
	}
}

func TestStream_ReplayRepeatsNoText(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		s.say(ctx, "begin ")
		if err := s.speak(ctx, "plan", 0); err != nil {
			return nil, err
		}
		s.say(ctx, "waiting ")
		if err := s.nap(ctx); err != nil {
			return nil, err
		}
		s.say(ctx, "woken ")
		if err := s.listen(ctx, "go"); err != nil {
			return nil, err
		}
		s.say(ctx, "end")
		return nil, nil
	}, func(s *scenario) {
		time.Sleep(time.Hour)
		s.signal("go", nil)
		s.streamed("begin plan1 waiting woken end", "begin plan1 waiting woken end")
		s.ran(3, 0)
	})
}

func TestStream_BranchesAndGoroutinesKeepTheirTextOutsideSteps(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		var goroutine sync.WaitGroup
		goroutine.Go(func() { s.say(ctx, "goroutine ") })
		goroutine.Wait()
		branch := func(name string) func(context.Context) error {
			return func(ctx context.Context) error {
				ctx = work.Scope(ctx, name)
				s.say(ctx, name+"-begins ")
				if err := s.listen(ctx, "go"); err != nil {
					return err
				}
				s.say(ctx, name+"-woken ")
				return s.speak(ctx, name, 0)
			}
		}
		return nil, s.asGroup(ctx, branch("a"), branch("b"))
	}, func(s *scenario) {
		for range 2 {
			s.suspends()
			s.signal("go", nil)
		}
		const text = "goroutine a-begins b-begins a-woken a1 b-woken b1 "
		s.streamed(text, text)
	})
}

func TestFollow_ReportsErrors(t *testing.T) {
	r := memory.New()
	submit(t, r, "job", nil)
	for _, test := range []struct {
		id, name, cursor string
		want             error
	}{
		{"nobody", "out", "", registry.ErrNotFound},
		{"job", "", "", registry.ErrInvalidArgument},
		{"job", "out", "garbage", registry.ErrInvalidArgument},
	} {
		var got error
		for _, got = range work.Follow(t.Context(), r, test.id, test.name, test.cursor) {
		}
		if !errors.Is(got, test.want) {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

// Covers G18.
func TestStream_RerunReplacesItsText(t *testing.T) {
	t.Run("of a step", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			return nil, s.asGroup(ctx, func(ctx context.Context) error { return s.speak(ctx, "flaky", 2) }, func(ctx context.Context) error {
				_, err := work.Do(ctx, s.run, "pause", s.slow("pause", time.Millisecond))
				return errors.Join(err, s.speak(ctx, "sound", 0))
			})
		}, func(s *scenario) { s.streamed("sound1 flaky3 ", "flaky1 sound1 flaky2 flaky3 ") })
	})
	t.Run("of a step that writes nothing the second time", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			return work.Do(ctx, s.run, "model", func(ctx context.Context) (any, error) {
				if s.note("model") > 1 {
					return "a tool call", nil
				}
				s.say(ctx, "Let me")
				return nil, errors.New("connection reset")
			})
		}, func(s *scenario) { s.streamed("", "Let me") })
	})
	t.Run("of a handler", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			s.say(ctx, "begin ")
			if err := s.speak(ctx, "plan", 0); err != nil {
				return nil, err
			}
			s.say(ctx, fmt.Sprint("try", s.run.Attempt()))
			if s.run.Attempt() == 1 {
				return nil, errors.New("overloaded")
			}
			return nil, nil
		}, func(s *scenario) { s.streamed("begin plan1 try2", "begin plan1 try1try2") })
	})
	t.Run("of a step in a loop", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			for i := range 3 {
				if _, err := work.Do(ctx, s.run, fmt.Sprint("turn ", i), func(ctx context.Context) (any, error) {
					run := s.note("turn")
					s.say(ctx, fmt.Sprint(run))
					if run == 2 {
						return nil, errors.New("overloaded")
					}
					return nil, nil
				}); err != nil {
					return nil, err
				}
			}
			return nil, nil
		}, func(s *scenario) { s.streamed("134", "1234") })
	})
}

func TestStream_ContinuedJobKeepsItsText(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		s.say(ctx, "begin ")
		if err := s.speak(ctx, "plan", 0); err != nil {
			return nil, err
		}
		return work.Do(ctx, s.run, "answer", func(ctx context.Context) (any, error) {
			s.say(ctx, fmt.Sprint("answer", s.note("answer")))
			return nil, s.down()
		})
	}, func(s *scenario) {
		s.streamed("begin plan1 answer1", "begin plan1 answer1")
		check(s.T, s.resume(registry.Continuation{}))
		s.streamed("begin plan1 answer2", "begin plan1 answer1answer2")
	})
}

func TestStream_AcceptsAnyBytes(t *testing.T) {
	long := strings.Repeat("€", 200_000)
	play(t, func(ctx context.Context, s script) (any, error) {
		out := work.Stream(ctx, s.run, "out")
		_, err := io.Copy(out, iotest.OneByteReader(strings.NewReader("é😀\xff\x00")))
		fmt.Fprint(out, long)
		return nil, err
	}, func(s *scenario) { s.streamed("é😀\uFFFD\x00"+long, "é😀\uFFFD\x00"+long) })
}

func TestStream_Misuse(t *testing.T) {
	t.Run("the writer of an outer context", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			out := work.Stream(ctx, s.run, "out")
			return work.Do(ctx, s.run, "answer", func(context.Context) (any, error) { fmt.Fprint(out, "x"); return nil, nil })
		}, func(s *scenario) { s.fails(work.FailureInvalidStep, "outer context") })
	})
	t.Run("an invalid name", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			fmt.Fprint(work.Stream(ctx, s.run, ""), "x")
			return nil, nil
		}, func(s *scenario) { s.fails(work.FailureInvalidStep, "stream") })
	})
	t.Run("a writer that outlives its step", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			var out io.Writer
			_, err := work.Do(ctx, s.run, "a", func(ctx context.Context) (any, error) { out = work.Stream(ctx, s.run, "out"); return nil, nil })
			_, late := fmt.Fprint(out, "late")
			return late != nil, err
		}, func(s *scenario) { s.completes("true"); s.streamed("", "") })
	})
	t.Run("too many streams", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			for i := range registry.MaxStreamsPerProcess + 2 {
				s.say(ctx, "x")
				fmt.Fprint(work.Stream(ctx, s.run, fmt.Sprint(i)), "y")
			}
			return nil, nil
		}, func(s *scenario) {
			s.streamed(strings.Repeat("x", registry.MaxStreamsPerProcess+2), strings.Repeat("x", registry.MaxStreamsPerProcess+2))
			s.logs("dropped the text of an output stream", 1)
		})
	})
}

// Covers G18.
func TestStream_SurvivesEveryKillPoint(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		s := &scenario{T: t, r: r}
		start(func(w *work.Worker, _ work.Registry) {
			s.setup(func(ctx context.Context, s script) (any, error) {
				for _, name := range []string{"a", "b"} {
					s.say(ctx, "<")
					if _, err := work.Do(ctx, s.run, name, func(ctx context.Context) (any, error) { s.say(ctx, name); s.say(ctx, name); return nil, nil }); err != nil {
						return nil, err
					}
					s.say(ctx, ">")
				}
				return nil, nil
			})(w)
		})
		submit(t, r, "job", nil)
		if got, _ := follow(t, r, "job"); got != "<aa><bb>" {
			t.Errorf("the transcript is %q", got)
		}
	})
}

// flakyStreams counts the calls that write text, and loses the response to every third.
type flakyStreams struct {
	*memory.Registry
	calls atomic.Int64
}

func (f *flakyStreams) WriteStreams(ctx context.Context, writes []registry.StreamWrite) ([]error, error) {
	errs, err := f.Registry.WriteStreams(ctx, writes)
	if f.calls.Add(1)%3 == 0 {
		return nil, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "no response")
	}
	return errs, err
}

func TestStream_WorkerBatchesAllJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs, tokens = 20, 100
		r := &flakyStreams{Registry: memory.New()}
		w := work.NewWorker(r, work.WithConcurrency(jobs))
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			out := work.Stream(ctx, run, "out")
			for range tokens {
				fmt.Fprint(out, "x")
				time.Sleep(10 * time.Millisecond)
			}
			return nil, nil
		})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go w.Run(ctx)
		for i := range jobs {
			_, err := work.Submit(ctx, r, "job", nil, work.ID(fmt.Sprint(i)))
			check(t, err)
		}
		for i := range jobs {
			if got, _ := follow(t, r, fmt.Sprint(i)); len(got) != tokens {
				t.Errorf("job %d has %d tokens", i, len(got))
			}
		}
		if calls := r.calls.Load(); calls > 60 {
			t.Errorf("a second of text took %d calls", calls)
		}
	})
}

func TestStream_TextAfterTheLastCall(t *testing.T) {
	again := errors.New("try again")
	for _, c := range []struct {
		name string
		// first ends the first attempt, and last the second, which runs another step if step is set.
		first, last error
		step        bool
		want        string
	}{
		{"is withdrawn by the next step", again, work.Fail("down", nil), true, "begin a1 b1 "},
		{"is withdrawn by success", again, nil, false, "begin a1 "},
		{"is withdrawn after a continue", work.Fail("first", nil), nil, false, "begin a1 "},
		{"stays if the job fails", again, work.Fail("down", nil), false, "begin a1 once "},
		{"stays if the attempt has not failed", work.Snooze(time.Second), nil, true, "begin a1 once b1 "},
	} {
		t.Run(c.name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				s.say(ctx, "begin ")
				if err := s.speak(ctx, "a", 0); err != nil {
					return nil, err
				}
				if s.note("attempt") == 1 {
					s.say(ctx, "once ")
					return nil, c.first
				}
				if c.step {
					if err := s.speak(ctx, "b", 0); err != nil {
						return nil, err
					}
				}
				return nil, c.last
			}, func(s *scenario) {
				if _, err := s.await(); err != nil && c.last == nil {
					check(s.T, s.resume(registry.Continuation{}))
				}
				if got, _ := follow(s.T, s.r, "job"); got != c.want {
					s.Errorf("the transcript is %q, want %q", got, c.want)
				}
			})
		})
	}
}

func TestStream_TextBeforeARecordedCallSurvivesFailures(t *testing.T) {
	for name, text := range map[string]string{"short": "valid ", "filling the stream": strings.Repeat("x", registry.MaxStreamBytes-16) + "valid "} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if err := s.do(ctx, "first", nil); err != nil {
					return nil, err
				}
				s.say(ctx, text)
				if err := s.do(ctx, "recorded", nil); err != nil {
					return nil, err
				}
				if s.note("attempt") < 3 {
					return nil, errors.New("try again")
				}
				return nil, nil
			}, func(s *scenario) {
				if got, _ := follow(s.T, s.r, "job"); !strings.HasSuffix(got, "valid ") {
					s.Errorf("the transcript is %.100q", got)
				}
			})
		})
	}
}
