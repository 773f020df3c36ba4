package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestAlarms_SurviveRestart: a node whose disk is full ends, and the next process tells
// of it. The file keeps its size, since a full disk gives it no more.
func TestAlarms_SurviveRestart(t *testing.T) {
	dir := t.TempDir()
	clock := new(fakeClock)
	open := func() *alarmStore {
		return openAlarms(&Config{Storage: &Storage{dir: dir}, Clock: clock}, testLogger(t), newMetrics().alarms)
	}
	before := open()
	path := filepath.Join(dir, alarmsFile)
	made, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	clock.add(1000, 0)
	for _, watchdog := range watchdogNames {
		before.raise(watchdog, strings.Repeat("\u00e9\"", alarmText))
	}
	clock.add(1000, 0)
	before.raise(watchdogAppend, "no space left on device")
	clock.add(1000, 0)
	before.raise(watchdogClock, "it is slow")
	if err := before.save(); err != nil {
		t.Fatal(err)
	}
	after := open()
	clock.add(alarmsShown.Milliseconds()-1500, 0)
	if got, want := after.last(), (registry.Alarm{Watchdog: watchdogAppend, Count: 2, LastMs: 2000, Text: "no space left on device"}); got != want {
		t.Errorf("the last alarm is %+v, want %+v", got, want)
	}
	clock.add(1000, 0)
	if got := after.last(); got != (registry.Alarm{}) {
		t.Errorf("an alarm that is too old, or has a finding of its own: %+v", got)
	}
	now, err := os.Stat(path)
	if err != nil || !os.SameFile(made, now) || now.Size() != made.Size() {
		t.Errorf("the file was made anew, or changed its size: %v", err)
	}
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if damaged := open(); len(damaged.all) > 0 {
		t.Errorf("a damaged file counts as %v", damaged.all)
	}
}
