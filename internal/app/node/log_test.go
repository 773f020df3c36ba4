package node_test

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

func TestTheLogKeepsItsLastLines(t *testing.T) {
	var all strings.Builder
	log := node.NewLog(&all, slog.LevelInfo, false)
	logger := log.Logger()
	logger.Info("the first line")
	if got := string(log.Recent()); got != all.String() || !strings.Contains(got, "the first line") {
		t.Errorf("kept is %q", got)
	}
	for i := range 3000 {
		logger.Info("a line", "number", i, "filler", strings.Repeat("x", 700+i%13))
	}
	recent := string(log.Recent())
	if len(recent) > 1<<20 || len(recent) < 1<<20-1000 || !strings.HasSuffix(all.String(), "\n"+recent) {
		t.Errorf("%d bytes are kept, from %.80q to %.80q", len(recent), recent, recent[len(recent)-80:])
	}
}

func TestTheLevelOfTheLogGoesBack(t *testing.T) {
	log := node.NewLog(io.Discard, slog.LevelWarn, true)
	logs := func(level slog.Level) bool { return log.Logger().Enabled(t.Context(), level) }
	if err := log.SetLevel("debug", time.Hour); err != nil || !logs(slog.LevelDebug) {
		t.Errorf("debug lines are not logged: %v", err)
	}
	if err := log.SetLevel("", 0); err != nil || logs(slog.LevelInfo) || !logs(slog.LevelWarn) {
		t.Errorf("the configured level is not back: %v", err)
	}
	if err := log.SetLevel("info", time.Millisecond); err != nil {
		t.Error(err)
	}
	nodetest.Eventually(t, "the configured level is back", func() error {
		if logs(slog.LevelInfo) {
			return errors.New("info lines are logged still")
		}
		return nil
	})
	for _, name := range []string{"INFO+2", "loud"} {
		if err := log.SetLevel(name, 0); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", name)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
