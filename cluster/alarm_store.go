package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// alarmsFile persists this node's alarms in the data directory, so that they survive a crash loop
// such as the one that a full disk causes.
const alarmsFile = "alarms.json"

const (
	// alarmsRoom is the size of the file in bytes. It is preallocated so that it can still be
	// written when the disk is full, except on copy-on-write file systems.
	alarmsRoom = 8192
	// alarmText is the maximum length of an alarm's text in bytes.
	alarmText = 400
	// alarmsShown is how long an alarm appears in the node's status.
	alarmsShown = 24 * time.Hour
)

// alarmStore logs, counts and persists this node's alarms, and reports fatal errors.
type alarmStore struct {
	config *Config
	logger *slog.Logger
	counts *prometheus.CounterVec
	path   string
	// raised wakes the goroutine that writes the file.
	raised    chan struct{}
	fatalOnce sync.Once

	mu  sync.Mutex
	all map[string]registry.Alarm
}

// openAlarms loads the alarms that were raised before this start. A corrupt file is treated as empty.
func openAlarms(config *Config, logger *slog.Logger, counts *prometheus.CounterVec) *alarmStore {
	a := &alarmStore{config: config, logger: logger, counts: counts, path: filepath.Join(config.Storage.dir, alarmsFile), raised: make(chan struct{}, 1)}
	text, err := os.ReadFile(a.path)
	if err != nil || len(text) != alarmsRoom || json.Unmarshal(text, &a.all) != nil || a.all == nil {
		a.all = make(map[string]registry.Alarm)
		if err := os.WriteFile(a.path, fullLength([]byte("{}")), 0o600); err != nil {
			logger.Warn("failed to open alarm file; alarms will not survive a restart", "error", err)
		}
	}
	for _, watchdog := range watchdogNames {
		counts.WithLabelValues(watchdog).Add(float64(a.all[watchdog].Count))
	}
	return a
}

// fullLength pads JSON text with spaces to the size of the file.
func fullLength(text []byte) []byte {
	return append(text, bytes.Repeat([]byte{' '}, alarmsRoom-len(text))...)
}

// raise records and logs an alarm. advice says what is wrong and what to do.
func (a *alarmStore) raise(watchdog, advice string, args ...any) {
	text := advice
	for i := 0; i+1 < len(args); i += 2 {
		text += fmt.Sprintf("; %v: %v", args[i], args[i+1])
	}
	a.record(watchdog, text)
	a.logger.Error(advice, append([]any{"watchdog", watchdog}, args...)...)
}

// repeating returns a function for a watchdog to call after each check. It raises the alarm when a
// subject starts failing, and again every [health.AlarmRepeat] while that lasts.
func (a *alarmStore) repeating(watchdog string) func(subject string, failing bool, advice string, args ...any) {
	raised := make(map[string]time.Time)
	return func(subject string, failing bool, advice string, args ...any) {
		if !failing {
			delete(raised, subject)
		} else if time.Since(raised[subject]) > health.AlarmRepeat {
			raised[subject] = time.Now()
			a.raise(watchdog, advice, args...)
		}
	}
}

// raiseFatal records an alarm and stops the node.
func (a *alarmStore) raiseFatal(watchdog string, err error) {
	a.record(watchdog, err.Error())
	a.fatal(err)
}

// fatal reports, once, that this node cannot continue.
func (a *alarmStore) fatal(err error) {
	a.fatalOnce.Do(func() {
		a.logger.Error("fatal error; node cannot continue", "error", err)
		a.config.Fatal(err)
	})
}

// record does not wait for the disk, which may be stalled.
func (a *alarmStore) record(watchdog, text string) {
	a.counts.WithLabelValues(watchdog).Inc()
	a.mu.Lock()
	a.all[watchdog] = registry.Alarm{Watchdog: watchdog, Count: a.all[watchdog].Count + 1, LastMs: a.config.Clock.WallMs(), Text: rules.CutText(text, alarmText)}
	a.mu.Unlock()
	wake(a.raised)
}

// last returns the alarm that the status of this node shows, ignoring the watchdogs in foundElsewhere.
func (a *alarmStore) last() (last registry.Alarm) {
	now := a.config.Clock.WallMs()
	sinceMs := now - min(now, uint64(alarmsShown.Milliseconds()))
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, alarm := range a.all {
		if alarm.LastMs >= max(sinceMs, last.LastMs) && !slices.Contains(foundElsewhere, alarm.Watchdog) {
			last = alarm
		}
	}
	return last
}

// save writes the file without syncing it. That survives a process exit; a power loss is rare and
// costs only the alarms.
func (a *alarmStore) save() error {
	a.mu.Lock()
	text, err := json.Marshal(a.all)
	a.mu.Unlock()
	if err == nil && len(text) > alarmsRoom {
		err = fmt.Errorf("%d bytes do not fit into %s", len(text), a.path)
	}
	if err != nil {
		return err
	}
	file, err := os.OpenFile(a.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.WriteAt(fullLength(text), 0)
	return err
}

// persist writes the file after each alarm, and once more when the node is closed.
func (a *alarmStore) persist(closing <-chan struct{}) {
	for open := true; open; {
		select {
		case <-a.raised:
		case <-closing:
			open = false
		}
		if err := a.save(); err != nil {
			a.logger.Warn("failed to save alarms; the latest will not survive a restart", "error", err)
		}
	}
}

// foundElsewhere lists the watchdogs whose causes have a health finding of their own.
var foundElsewhere = []string{watchdogClock, watchdogQuota, watchdogHistory, watchdogMissing, watchdogCertificate}
