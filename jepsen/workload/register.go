package workload

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// registerUses is how often a process is used before it is replaced. The bound matters because
// Porcupine searches through all calls on one process.
const registerUses = 60

// registerTurn makes one call on a process that other clients also register and complete.
func (a *actor) registerTurn(ctx context.Context) {
	at := a.place("reg")
	id := a.places.use(at, registerUses)
	variant := fmt.Sprint(weighted(a.random, 8, 2, 1))
	switch weighted(a.random, 40, 30, 15, 10, 5) {
	case 0:
		a.client.Do(ctx, model.RegisterProcess{Registration: registration(id, variant, registry.FencingOptional)})
	case 1:
		a.client.Do(ctx, model.GetProcess{ProcessID: id})
	case 2:
		owner := registry.LeaseOwnerIdentity{OwnerID: a.client.name, IncarnationID: fmt.Sprint(a.next())}
		a.client.Do(ctx, model.RecordFirstStarted{ProcessID: id, Started: registry.ProcessStarted{Owner: owner, StartedAtMs: uint64(a.count)}})
	case 3:
		a.client.Do(ctx, model.CompleteProcess{ProcessID: id, Output: success(variant)})
	case 4:
		output := registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: variant}
		a.client.Do(ctx, model.CompleteProcess{ProcessID: id, Output: output})
	}
}
