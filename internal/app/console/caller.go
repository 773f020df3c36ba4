package console

import (
	"encoding/json"
	"net/http"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// CallerPath is where the page learns what its user may do. It is no public API.
const CallerPath = Prefix + "caller.json"

// WriteCaller responds with the name and role of an authenticated caller, the calls that the role
// allows, and the names under which the caller answers questions. The page only chooses its buttons
// and links by them: the API authorizes every call.
func WriteCaller(w http.ResponseWriter, caller *registry.Caller, answersAs []string) {
	calls := make(map[string]bool)
	for _, call := range wire.Calls {
		calls[call.Name] = call.Allows(caller)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	// Encode fails only if the caller is gone.
	_ = json.NewEncoder(w).Encode(map[string]any{"name": caller.Name, "role": caller.Role, "calls": calls, "answers_as": answersAs})
}
