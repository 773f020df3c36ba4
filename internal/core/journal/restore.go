package journal

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// After a restore from a backup, a job repeats its paths and thus its idempotency keys, but may get
// other signals, answers and question numbers. This file has what tells the two histories apart.

// Fingerprint identifies the signal or answer that the wait at a path has taken, the generated
// defaults at that path, or the job's input if the path is empty. It has 53 bits, which JavaScript reads
// exactly. Spec 14.4.
func Fingerprint(path Path, value registry.JSON) uint64 {
	hash := sha256.New()
	hash.Write([]byte(path + "\n"))
	hash.Write(value)
	return binary.BigEndian.Uint64(hash.Sum(nil)) >> 11
}

// HasDefaults reports whether the entry is an SDK's record of generated defaults. Spec 9.1.
func (e *Entry) HasDefaults() bool {
	return e.Kind == KindResult && strings.HasPrefix(string(e.Path), "holdfast.defaults/work.")
}

// Fingerprint combines those of all generated defaults, and of all signals and answers that waits have
// taken. It uses XOR, because concurrent branches take them in any order.
func (j *Journal) Fingerprint() uint64 {
	for _, e := range j.steps[j.fingerprinted:] {
		if taken := j.Taken(e); taken != nil {
			j.fingerprint ^= Fingerprint(e.Path, taken.Sent())
		} else if e.HasDefaults() {
			j.fingerprint ^= Fingerprint(e.Path, e.Value)
		}
	}
	j.fingerprinted = len(j.steps)
	return j.fingerprint
}

// NumbersKeys reports whether the idempotency keys of a question's sends include its number, given
// its first round. A question that 0.3.0 could have stored must keep its keys. Spec 9.3.
func NumbersKeys(job *registry.ProcessRecord, first *Entry) bool {
	p := first.Prompt
	return job.Runs.HandlerVersion > 0 || p != nil && (p.Title != "" || p.Payload != nil || p.Validated)
}

// KeySuffix returns what follows the path of a running step in its idempotency key: a newline, which
// no path has, and the number of the question that the step sends. It is empty for other steps.
func (j *Journal) KeySuffix(job *registry.ProcessRecord, step Path) Path {
	for scope := step.Parent(); scope != ""; scope = scope.Parent() {
		if first := j.Round(scope, 1); first != nil && NumbersKeys(job, first) {
			return Path(fmt.Sprint("\n", j.LastRound(scope).Number()))
		}
	}
	return ""
}

// WithoutKeySuffix returns the path to which [Journal.KeySuffix] may have been appended.
func WithoutKeySuffix(text string) Path {
	path, _, _ := strings.Cut(text, "\n")
	return Path(path)
}
