package fsm

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// firstFingerprintFormat is the first format in which request IDs carry a fingerprint.
const firstFingerprintFormat = 3

// fingerprintOf returns a nonzero checksum of the arguments of a call, which tells a retry from
// another call under the same request ID. See spec A9.
//
// Rejecting a retry is worse than missing a reuse, and the retry may reach a leader of another
// version. So the fingerprint of a call must never change, and it leaves out what the leader decides
// and what a caller computes anew for each attempt: times, TTLs, fences and generated job IDs.
func fingerprintOf(c Command) uint32 {
	return max(1, crc32.Checksum(appendArguments(make([]byte, 0, 256), c), castagnoli))
}

func appendArguments(dst []byte, c Command) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(c.Body.Kind()))
	add := func(arguments ...any) {
		for _, argument := range arguments {
			dst = appendMsgpack(dst, argument)
		}
	}
	switch b := c.Body.(type) {
	case *Batch:
		for _, operation := range b.commands {
			dst = appendArguments(dst, operation)
		}
	case *FinishProcesses:
		for i := range b.Ends {
			dst = appendArguments(dst, Command{Body: &b.Ends[i].Complete})
		}
	case *RegisterProcess:
		add(chosenID(&b.Registration), &b.Registration.Identity, &b.Registration.Input)
		if r := &b.Registration; rules.Merges(r) || r.Serial != nil {
			add(r.Unique, r.Debounce, r.Serial)
		}
	case *CompleteProcess:
		add(&b.ProcessID, &b.OutputHash)
	case *AppendEvent:
		add(&b.ProcessID, &b.EventType, &b.PayloadHash, b.Replay)
	case *SetExternalRef:
		add(&b.ProcessID, &b.Hash)
	case *RecordFirstStarted:
		add(&b.ProcessID, &b.Started.Owner)
	case *RequestProcessAbandon:
		add(&b.ProcessID, &b.Request.RequestedBy, b.Request.Reason)
	case *SetProcessWait:
		wait := b.Wait
		wait.SinceMs = 0
		add(&b.ProcessID, &wait)
	case *UpdateProcess:
		add(&b.ProcessID, b.Policy, b.LimitKeys)
	case *ClaimProcessLease: // Call is the name of a semaphore, whose slot the leader chooses
		add(new(cmp.Or(c.Call, b.ProcessID)), &b.Owner)
	case *ReclaimProcessLease:
		add(&b.ProcessID, &b.Owner)
	case *ClaimNextLease:
		add(&b.Owner, &b.Kinds)
	case *RenewProcessLease:
		add(&b.ProcessID, &b.LeaseToken)
	case *ReleaseForRetry:
		add(&b.ProcessID, &b.LeaseToken)
	case *Park:
		add(&b.ProcessID, &b.LeaseToken)
	case *SetLimit:
		add(&b.Target, b.Limit)
	case *PauseLimit:
		add(&b.Target, b.Pause != nil)
	case *StartBulk:
		add(&b.Spec)
	case *SetBulkState:
		add(&b.ID, &b.State)
	case *AckWake, *GrantHandle, *RevokeHandle, *TransferHandleGrants, *DeleteSessionProcessState,
		*ClearProcessWait, *CompleteProcessLease, *SetRetention, *RemoveRetention:
		add(b)
	default:
		add(c.Call)
	}
	return dst
}

// generatedIDLetters is the length of the suffix that work.Submit appends to a job's kind.
const generatedIDLetters = 26

// chosenID returns the ID of a registration, or "" if it has the form of a generated job ID.
func chosenID(r *registry.ProcessRegistration) string {
	suffix, ok := strings.CutPrefix(r.ID, r.Identity.Kind+"-")
	if ok && len(suffix) == generatedIDLetters && strings.Trim(suffix, "234567ABCDEFGHIJKLMNOPQRSTUVWXYZ") == "" {
		return ""
	}
	return r.ID
}
