package work_test

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// waitsFor starts n waits for messages.
func (s script) waitsFor(ctx context.Context, n int) (waits []*work.Future[string]) {
	for i := range n {
		waits = append(waits, work.OnSignal[string](work.Scope(ctx, fmt.Sprint(i)), s.run, "message"))
	}
	return waits
}

// joinUntilIdle gives a Join of the waits a minute.
func (s script) joinUntilIdle(ctx context.Context, waits []*work.Future[string]) error {
	_, err := work.Select(ctx, work.Join(ctx, waits...), work.Timer(ctx, s.run, "idle", time.Minute))
	return err
}

func TestUndeliveredSignals_GoToTheNextGeneration(t *testing.T) {
	// Each handler has the messages a and b. The next generation also gets c and d, and returns the first two.
	for name, test := range map[string]struct {
		first func(ctx context.Context, s script) error
		want  string
	}{
		"losing Join": {want: "a b", first: func(ctx context.Context, s script) error {
			return s.joinUntilIdle(ctx, s.waitsFor(ctx, 3))
		}},
		"losing Join in a branch": {want: "a b", first: func(ctx context.Context, s script) error {
			return s.inBranches(ctx, func(ctx context.Context) error { return s.joinUntilIdle(ctx, s.waitsFor(ctx, 3)) })
		}},
		"winning Join": {want: "c d", first: func(ctx context.Context, s script) error {
			return s.joinUntilIdle(ctx, s.waitsFor(ctx, 2))
		}},
		"member that is awaited": {want: "b c", first: func(ctx context.Context, s script) error {
			waits := s.waitsFor(ctx, 3)
			if err := s.joinUntilIdle(ctx, waits); err != nil {
				return err
			}
			_, err := waits[0].Await(ctx)
			return err
		}},
		"member that a branch awaits": {want: "b c", first: func(ctx context.Context, s script) error {
			waits := s.waitsFor(ctx, 3)
			if err := s.joinUntilIdle(ctx, waits); err != nil {
				return err
			}
			_, err := work.Go(ctx, s.run, waits[0].Await).Await(ctx)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				if s.generation() > 0 {
					messages, err := work.All(ctx, s.waitsFor(ctx, 2)...)
					return strings.Join(messages, " "), err
				}
				if err := cmp.Or(test.first(ctx, s), s.nap(ctx)); err != nil {
					return nil, err
				}
				return s.next(ctx)
			}, func(s *scenario) {
				s.signal("message", "a")
				s.signal("message", "b")
				time.Sleep(90 * time.Second)
				s.signal("message", "c")
				s.signal("message", "d")
				s.completes(test.want)
			})
		})
	}
}

// pair returns two messages, or nothing once it is idle.
func pair(ctx context.Context, s script) (any, error) {
	both := work.Join(ctx, s.waitsFor(ctx, 2)...)
	first, err := work.Select(ctx, both, work.Timer(ctx, s.run, "idle", time.Minute))
	if err != nil || first != both {
		return "idle", err
	}
	return both.Await(ctx)
}

func TestUndeliveredSignals_GoToTheSuccessor(t *testing.T) {
	playBoth(t, pair, func(s *scenario) {
		s.send("a")
		time.Sleep(90 * time.Second)
		s.send("b")
		if results := strings.Join(s.chain("job"), " "); results != "idle [a b]" {
			t.Errorf("the jobs returned %s", results)
		}
	}, withKey)
}

func TestUndeliveredSignals_APlainOneGivesAWarning(t *testing.T) {
	play(t, pair, func(s *scenario) {
		s.signal("message", "a")
		s.completes("idle")
		if warnings := s.record().Runs.Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], `its signals: ["message"]`) {
			t.Errorf("the warnings are %q", warnings)
		}
	})
}

func TestUndeliveredSignals_SurviveACrashAtEveryWrite(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		s := &scenario{T: t, r: r}
		start(func(w *work.Worker, _ work.Registry) {
			work.Handle(w, "job", func(ctx context.Context, run *work.Run, continued bool) (string, error) {
				waits := script{run: run}.waitsFor(ctx, 2)
				if continued {
					return waits[0].Await(ctx)
				}
				if err := (script{run: run}).joinUntilIdle(ctx, waits); err != nil {
					return "", err
				}
				return "", work.ContinueAsNew(ctx, run, true)
			})
		})
		submit(t, r, "job", false, work.After(time.Second))
		s.signal("message", "a")
		s.completes("a")
	})
}
