package rules

import "github.com/holdfast-registry/holdfast/registry"

// CheckVariable is the environment variable in which `holdfast job check` gives the worker under check
// the URL of its endpoint. While it is set, no library may reach a cluster.
const CheckVariable = "HOLDFAST_CHECK"

// CheckRejection ends the message of [RejectedByCheck] in every language. A handler may wrap the error
// in any way, so the check can recognize only its text.
const CheckRejection = "is not allowed during a deploy check or replay test"

// RejectedByCheck returns the error of a call that a worker under check has made.
func RejectedByCheck(call string) *registry.Error {
	return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "%s %s", call, CheckRejection)
}
