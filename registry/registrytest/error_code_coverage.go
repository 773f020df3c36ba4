package registrytest

import (
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// notProvoked lists the error codes that no check can trigger, with the reason.
var notProvoked = map[registry.Code]string{
	registry.CodeCompacted:        "comes with feeds of changes, which are no part of registry.Registry",
	registry.CodeNotLeader:        "is about the node that was asked, which clients do not show",
	registry.CodeNoLeader:         "needs a cluster that lost its majority",
	registry.CodeOutcomeUnknown:   "needs an answer that is lost",
	registry.CodeUnauthenticated:  "needs a server that asks who calls",
	registry.CodePermissionDenied: "needs a server that asks who calls",
	registry.CodeUnsupported:      "is for other versions: every method of the contract is offered",
	registry.CodeCorrupt:          "needs stored bytes that were damaged",
	registry.CodeInternal:         "would be a mistake in the registry",
	registry.CodeOtherCluster:     "needs a second cluster",
	registry.CodeQuotaExceeded:    "needs a state that is as large as it may be",
	registry.CodeHistoryLost:      "needs a cluster that has lost writes",
}

// onlyWith lists the error codes that need an optional capability.
var onlyWith = map[registry.Code]Need{
	registry.CodeOverloaded:     NeedsSessions,
	registry.CodeSessionExpired: NeedsSessions,
	registry.CodeBatchRefused:   NeedsBatches,
	registry.CodeBusy:           NeedsLives,
}

// codeLog records the error codes seen during a run.
type codeLog struct{ seen sync.Map }

func (l *codeLog) add(code registry.Code) { l.seen.Store(code, true) }

// judge compares the codes seen with the error catalog.
func (l *codeLog) judge(t TB, h Harness) {
	t.Helper()
	for _, info := range registry.Codes() {
		if !h.offers(onlyWith[info.Code]) {
			continue
		}
		reason := notProvoked[info.Code]
		switch _, seen := l.seen.Load(info.Code); {
		case !seen && reason == "":
			t.Errorf("no call was refused with %s, and no reason is given why none can be", info.Name)
		case seen && reason != "":
			t.Errorf("a call was refused with %s, which the list says cannot be: %s", info.Name, reason)
		}
	}
}
