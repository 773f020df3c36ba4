package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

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

// keptAlarms holds this node's alarms by watchdog.
type keptAlarms struct {
	path string
	// raised wakes the goroutine that writes the file.
	raised chan struct{}

	mu  sync.Mutex
	all map[string]registry.Alarm
}

// openAlarms reads or creates the file. A corrupt file is treated as empty.
func openAlarms(dir string) (*keptAlarms, error) {
	a := &keptAlarms{path: filepath.Join(dir, alarmsFile), raised: make(chan struct{}, 1)}
	text, err := os.ReadFile(a.path)
	if err == nil && len(text) == alarmsRoom && json.Unmarshal(text, &a.all) == nil && a.all != nil {
		return a, nil
	}
	a.all = make(map[string]registry.Alarm)
	return a, os.WriteFile(a.path, fullLength([]byte("{}")), 0o600)
}

// fullLength pads JSON text with spaces to the size of the file.
func fullLength(text []byte) []byte {
	return append(text, bytes.Repeat([]byte{' '}, alarmsRoom-len(text))...)
}

// raise records an alarm. It does not wait for the disk, which may be stalled.
func (a *keptAlarms) raise(watchdog, text string, atMs uint64) {
	text = rules.CutText(text, alarmText)
	a.mu.Lock()
	a.all[watchdog] = registry.Alarm{Watchdog: watchdog, Count: a.all[watchdog].Count + 1, LastMs: atMs, Text: text}
	a.mu.Unlock()
	select {
	case a.raised <- struct{}{}:
	default:
	}
}

// last returns the latest alarm since a given time, ignoring the watchdogs in foundElsewhere.
func (a *keptAlarms) last(sinceMs uint64) (last registry.Alarm) {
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
func (a *keptAlarms) save() error {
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

// openAlarms loads the alarms that were raised before this start.
func (n *Node) openAlarms() {
	var err error
	if n.alarms, err = openAlarms(n.config.Storage.dir); err != nil {
		n.logger.Warn("failed to open alarm file; alarms will not survive a restart", "error", err)
	}
	for _, watchdog := range watchdogNames {
		n.metrics.alarms.WithLabelValues(watchdog).Add(float64(n.alarms.all[watchdog].Count))
	}
}

// keepAlarms writes the file after each alarm, and once more when the node is closed.
func (n *Node) keepAlarms() {
	for open := true; open; {
		select {
		case <-n.alarms.raised:
		case <-n.closing:
			open = false
		}
		if err := n.alarms.save(); err != nil {
			n.logger.Warn("failed to save alarms; the latest will not survive a restart", "error", err)
		}
	}
}

// raise records an alarm whose text says what is wrong and what to do.
func (n *Node) raise(watchdog, text string) {
	n.metrics.alarms.WithLabelValues(watchdog).Inc()
	n.alarms.raise(watchdog, text, n.config.Clock.WallMs())
}

// lastAlarm is the alarm that the status of this node shows.
func (n *Node) lastAlarm() registry.Alarm {
	now := n.config.Clock.WallMs()
	return n.alarms.last(now - min(now, uint64(alarmsShown.Milliseconds())))
}

// foundElsewhere lists the watchdogs whose causes have a health finding of their own.
var foundElsewhere = []string{watchdogClock, watchdogQuota, watchdogHistory, watchdogMissing, watchdogCertificate}
