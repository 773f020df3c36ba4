package rules

import (
	"cmp"

	"github.com/holdfast-registry/holdfast/registry"
)

// ValidateWorkerReport checks the arguments of ReportWorker. Spec 5.51.
func ValidateWorkerReport(r registry.WorkerReport) error {
	err := ValidateClaimNext(registry.ClaimNextRequest{Owner: r.Owner, Kinds: r.Kinds, TTLMs: 1, Limit: 1})
	if r.Host != "" {
		err = cmp.Or(err, ValidateID("host", r.Host))
	}
	if r.Version != "" {
		err = cmp.Or(err, ValidateID("version", r.Version))
	}
	return err
}
