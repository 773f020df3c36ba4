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

// alarmsFile, in the data folder, has the alarms of this node. They outlive its process: a
// node whose disk is full ends, is started again, and ends again.
const alarmsFile = "alarms.json"

const (
	// alarmsRoom is the size of the file in bytes. The file has it from the start, so that it
	// can still be written when the disk is full. (Not on file systems that copy on write.)
	alarmsRoom = 8192
	// alarmText is how many bytes of its text an alarm keeps.
	alarmText = 400
	// alarmsShown is for how long an alarm is shown.
	alarmsShown = 24 * time.Hour
)

// keptAlarms are the alarms of this node, by watchdog.
type keptAlarms struct {
	path string
	// raised wakes the goroutine that writes the file.
	raised chan struct{}

	mu  sync.Mutex
	all map[string]registry.Alarm
}

// openAlarms reads the file, or makes one. A damaged file counts as empty.
func openAlarms(dir string) (*keptAlarms, error) {
	a := &keptAlarms{path: filepath.Join(dir, alarmsFile), raised: make(chan struct{}, 1)}
	text, err := os.ReadFile(a.path)
	if err == nil && len(text) == alarmsRoom && json.Unmarshal(text, &a.all) == nil && a.all != nil {
		return a, nil
	}
	a.all = make(map[string]registry.Alarm)
	return a, os.WriteFile(a.path, fullLength([]byte("{}")), 0o600)
}

// fullLength fills a JSON text up with spaces.
func fullLength(text []byte) []byte {
	return append(text, bytes.Repeat([]byte{' '}, alarmsRoom-len(text))...)
}

// raise counts an alarm. It does not wait for the disk, which may hang.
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

// last returns the latest alarm since a time. It leaves out the kinds in foundElsewhere.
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

// save writes the file, without a sync: the process may end, while a loss of power is rare
// and costs only this.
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
		n.logger.Warn("alarms will be forgotten when this node ends", "error", err)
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
			n.logger.Warn("the last alarms will be forgotten when this node ends", "error", err)
		}
	}
}

// raise counts an alarm. text says what is wrong and what to do.
func (n *Node) raise(watchdog, text string) {
	n.metrics.alarms.WithLabelValues(watchdog).Inc()
	n.alarms.raise(watchdog, text, n.config.Clock.WallMs())
}

// lastAlarm is the alarm that the status of this node shows.
func (n *Node) lastAlarm() registry.Alarm {
	now := n.config.Clock.WallMs()
	return n.alarms.last(now - min(now, uint64(alarmsShown.Milliseconds())))
}

// foundElsewhere are the watchdogs whose causes other checks of the checkup find.
var foundElsewhere = []string{watchdogClock, watchdogQuota, watchdogHistory, watchdogMissing, watchdogCertificate}
