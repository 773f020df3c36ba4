package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestAnAlarmOutlivesItsProcess: a node whose disk is full ends, and the next process tells
// of it. The file keeps its size, since a full disk gives it no more.
func TestAnAlarmOutlivesItsProcess(t *testing.T) {
	dir := t.TempDir()
	before, err := openAlarms(dir)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, alarmsFile)
	made, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, watchdog := range watchdogNames {
		before.raise(watchdog, strings.Repeat("\u00e9\"", alarmText), 1000)
	}
	before.raise(watchdogAppend, "no space left on device", 2000)
	before.raise(watchdogClock, "it is slow", 3000)
	if err := before.save(); err != nil {
		t.Fatal(err)
	}
	after, err := openAlarms(dir)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := after.last(1500), (registry.Alarm{Watchdog: watchdogAppend, Count: 2, LastMs: 2000, Text: "no space left on device"}); got != want {
		t.Errorf("the last alarm is %+v, want %+v", got, want)
	}
	if got := after.last(2500); got != (registry.Alarm{}) {
		t.Errorf("an alarm that is too old, or has a finding of its own: %+v", got)
	}
	now, err := os.Stat(path)
	if err != nil || !os.SameFile(made, now) || now.Size() != made.Size() {
		t.Errorf("the file was made anew, or changed its size: %v", err)
	}
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if damaged, err := openAlarms(dir); err != nil || len(damaged.all) > 0 {
		t.Errorf("a damaged file counts as %v, %v", damaged.all, err)
	}
}
