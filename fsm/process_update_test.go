package fsm

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestTheFirstExternalRefStays(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	ref := registry.ProcessExternalRef{Backend: "b", ID: "x", Metadata: registry.JSON(`{"a": 1}`)}
	first := r.must(externalRef("p", ref)).Process
	// An equal one in other words: the hash says so.
	again := externalRef("p", ref)
	again.Ref.Metadata = registry.JSON(`{"a":1}`)
	want(t, "the record after an equal reference", r.must(again).Process, first)
	for metadata, shown := range map[string]string{
		"2": `{"backend":"b","id":"x","metadata":2}`, `"` + strings.Repeat("x", maxShownMetadata) + `"`: `{"backend":"b","id":"x"}`,
	} {
		other := externalRef("p", registry.ProcessExternalRef{Backend: "b", ID: "x", Metadata: registry.JSON(metadata)})
		f := r.refused(r.do(other), registry.CodeAlreadyExists).Fields
		want(t, "existing", f.Existing, `{"backend":"b","id":"x","metadata":{"a": 1}}`)
		want(t, "new", f.New, shown)
	}
}
