package rules

import (
	"cmp"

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
// uses neither. Spec 9.13.
func KeyScope(job *registry.ProcessRecord) (id string, epoch uint64) {
	if link := job.Parent; link != nil && link.KeyID != "" {
		return link.KeyID, link.KeyEpoch
	}
	return job.ID, Epoch(job.Life, job.PastLives)
}
