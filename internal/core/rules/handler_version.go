package rules

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// VersionFormat is the first storage format with handler versions, derived keys and traced attempts.
	VersionFormat = 4
	// MaxHandlerVersion bounds the cost of a claim, which examines each version that has queued jobs.
	MaxHandlerVersion = 1000
)

// VersionFor returns the version that a claim declares for a kind, or 0. The state machine calls it.
func VersionFor(versions []registry.HandlerVersion, kind string) uint32 {
	for _, declared := range versions {
		if declared.Kind == kind {
			return declared.Version
		}
	}
	return 0
}

// ValidateHandlerVersions checks the versions that a worker declares for its kinds.
func ValidateHandlerVersions(field string, versions []registry.HandlerVersion, kinds []string) error {
	if len(versions) > registry.MaxClaimKinds {
		return tooLarge(field, "versions", registry.MaxClaimKinds, len(versions))
	}
	for i, declared := range versions {
		at := fmt.Sprintf("%s[%d]", field, i)
		switch {
		case !slices.Contains(kinds, declared.Kind):
			return invalid(at+".kind", "%s.kind is %q, which is not among the worker's kinds: add it there", at, CutText(declared.Kind, registry.MaxIDBytes))
		case VersionFor(versions[:i], declared.Kind) > 0:
			return invalid(at+".kind", "%s.kind is %q, which already has a version: give one for each kind", at, CutText(declared.Kind, registry.MaxIDBytes))
		case declared.Version < 1 || declared.Version > MaxHandlerVersion:
			return invalid(at+".version", "%s.version is %d: give 1 to %d", at, declared.Version, MaxHandlerVersion)
		}
	}
	return nil
}
