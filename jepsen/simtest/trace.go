package simtest

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
	"github.com/holdfast-registry/holdfast/jepsen/check"
)

// The files in the directory of a run.
const (
	TraceFile  = "trace.log"
	EventsFile = "events.log"
	ResultFile = "result.json"
)

const violationPrefix = "VIOLATION: "

// trace writes the faults, the nodes' log lines and the violations to a file, unbuffered because a node
// may panic. Network writes and applied entries are too many, so the file has only their running hash.
type trace struct {
	began  time.Time
	failed atomic.Bool

	mu           sync.Mutex
	file, events *os.File
	hash         hash.Hash
	buffer       []byte
	err          error
}

func newTrace(options Options) (_ *trace, err error) {
	t := &trace{began: time.Now(), hash: sha256.New()}
	t.file, err = os.Create(filepath.Join(options.Dir, TraceFile))
	if err == nil && options.Events {
		t.events, err = os.Create(filepath.Join(options.Dir, EventsFile))
	}
	return t, err
}

func (t *trace) printf(format string, args ...any) {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", " ")
	line := fmt.Appendf(nil, "%11.6f %s\n", time.Since(t.began).Seconds(), text)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.write(t.file, line)
}

// write retains the first error. t.mu must be held.
func (t *trace) write(file *os.File, line []byte) {
	if t.err == nil {
		_, t.err = file.Write(line)
	}
}

func (t *trace) violation(text string) {
	t.failed.Store(true)
	t.printf("%s%s", violationPrefix, text)
}

func (t *trace) wrote(link simnet.Link, data []byte) {
	t.event("write "+link.From.String()+" "+link.To.String(), data)
}

func (t *trace) applied(id string, index, term uint64, data []byte) {
	t.event("apply "+id, data, index, term)
}

// event avoids package fmt, which would take much of a run's time.
func (t *trace) event(what string, data []byte, numbers ...uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	line := strconv.AppendInt(t.buffer[:0], int64(time.Since(t.began)), 10)
	line = append(append(line, ' '), what...)
	for _, n := range append(numbers, uint64(len(data)), uint64(crc32.ChecksumIEEE(data))) {
		line = strconv.AppendUint(append(line, ' '), n, 10)
	}
	t.buffer = append(line, '\n')
	t.hash.Write(t.buffer)
	if t.events != nil {
		t.write(t.events, t.buffer)
	}
}

func (t *trace) printHash() {
	t.mu.Lock()
	sum := t.hash.Sum(nil)
	t.mu.Unlock()
	t.printf("hash of the events so far: %.8x", sum)
}

func (t *trace) close() error {
	t.printHash()
	err := errors.Join(t.err, t.file.Close())
	if t.events != nil {
		err = errors.Join(err, t.events.Close())
	}
	return err
}

// Trace summarizes the trace of a run, which may have ended in a panic.
type Trace struct {
	// Hash covers every network write, applied entry and log line, each with its simulated time.
	Hash       string
	Violations []check.Violation
	// Tail has the lines up to the first violation or the end, and End is the time of the last of them.
	Tail []string
	End  time.Duration
}

// ReadTrace reads the trace in the directory of a run. Unless until is 0, the tail has no later lines.
func ReadTrace(dir string, until time.Duration) (t Trace, _ error) {
	const tailLines, maxLine = 60, 16 << 20
	file, err := os.Open(filepath.Join(dir, TraceFile))
	if err != nil {
		return t, err
	}
	defer file.Close()
	sum, lines := sha256.New(), bufio.NewScanner(file)
	lines.Buffer(nil, maxLine)
	for lines.Scan() {
		sum.Write(lines.Bytes())
		seconds, text, _ := strings.Cut(strings.TrimSpace(lines.Text()), " ")
		at, err := time.ParseDuration(seconds + "s")
		if err != nil {
			return t, fmt.Errorf("%s: %w", file.Name(), err)
		}
		if len(t.Violations) == 0 && (until == 0 || at <= until) {
			t.Tail = append(t.Tail[max(0, len(t.Tail)+1-tailLines):], lines.Text())
			t.End = at
		}
		if detail, ok := strings.CutPrefix(text, violationPrefix); ok {
			t.Violations = append(t.Violations, check.Violation{Sentence: "a check has failed", Detail: detail, AtNs: int64(at)})
		}
	}
	t.Hash = fmt.Sprintf("%.8x", sum.Sum(nil))
	return t, lines.Err()
}
