package jobs

import (
	"cmp"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// SignalRequest validates a signal, and returns the event that carries it.
func SignalRequest(jobID, name string, value registry.JSON) (request registry.ProcessEventAppendRequest, payload rules.Payload, err error) {
	if err := cmp.Or(rules.ValidateID("job_id", jobID), rules.ValidateID("signal", name), registry.CheckJSON("value", value)); err != nil {
		return request, payload, err
	}
	if request, err = (&journal.Entry{Kind: journal.KindSignal, Name: name, Value: value}).Request(); err != nil {
		return request, payload, invalid("value", "cannot encode value as JSON: %v", err)
	}
	payload, err = rules.ValidateAppendRequest(request)
	return request, payload, err
}
