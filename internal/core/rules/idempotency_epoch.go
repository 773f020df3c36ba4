package rules

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// Epoch returns the generation from which the idempotency keys of a job's steps are derived, given
// the Life and PastLives of its record. Spec 9.3.
//
// A continue before format 3 stores no epoch, so the oldest generation on the record is used. The
// state machine calls Epoch, so its result must never change.
func Epoch(life uint64, past []registry.PastLife) uint64 {
	if len(past) == 0 {
		return life
	}
	return cmp.Or(past[len(past)-1].Epoch, past[0].Life)
}

// KeyScope returns the ID and the epoch from which the idempotency keys of a job's steps are derived.
// A restore that repeats a spawn gives the child another ID and generation, so a child with a KeyID
// uses neither. The state machine calls KeyScope, so its result must never change. Spec 9.13.
func KeyScope(job *registry.ProcessRecord) (id string, epoch uint64) {
	if link := job.Parent; link != nil && link.KeyID != "" {
		return link.KeyID, link.KeyEpoch
	}
	return job.ID, Epoch(job.Life, job.PastLives)
}

// IdempotencyKey returns the key of a path in a [KeyScope]. It has the form of a UUID (version 8), which
// is the one form that all payment and messaging APIs accept. The state machine calls it too.
func IdempotencyKey(id string, epoch uint64, path string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s\n%d\n%s", id, epoch, path))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}
