package cmdline

import (
	"crypto/rand"
	"encoding/hex"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	LeaseTokenFlag   = "lease-token"
	FencingTokenFlag = "fencing-token"
)

// BindFence adds the flags that fence a write. The function that it returns gives nil without them.
func BindFence(cmd *cobra.Command) func() *registry.Fence {
	var fence registry.Fence
	BindFenceTo(cmd, &fence.LeaseToken, &fence.FencingToken, "apply the write only while the lease with this `token` is current")
	cmd.MarkFlagsRequiredTogether(LeaseTokenFlag, FencingTokenFlag)
	return func() *registry.Fence {
		if !cmd.Flags().Changed(LeaseTokenFlag) {
			return nil
		}
		return &fence
	}
}

func BindFenceTo(cmd *cobra.Command, leaseToken *string, fencingToken *uint64, usage string) {
	cmd.Flags().StringVar(leaseToken, LeaseTokenFlag, "", usage)
	cmd.Flags().Uint64Var(fencingToken, FencingTokenFlag, 0, "fencing `token` of the lease")
}

// BindTTL binds --ttl to a lease duration in milliseconds.
func BindTTL(cmd *cobra.Command, into *uint64, usage string) {
	BindMs(cmd.Flags(), into, "ttl", time.Millisecond, registry.MaxLeaseTTLMs*time.Millisecond, usage)
}

// BindScope adds the two flags that identify a session scope, under the given names.
func BindScope(cmd *cobra.Command, scope *registry.SessionScope, session, frame string) {
	cmd.Flags().StringVar(&scope.SessionID, session, "", "`session` ID")
	cmd.Flags().StringVar(&scope.AgentFrameID, frame, "", "agent `frame` within the session (default the session itself)")
}

// BindOwner binds the flags that name the owner of a lease.
func BindOwner(cmd *cobra.Command, owner *registry.LeaseOwnerIdentity, incarnationUsage string) {
	cmd.Flags().StringVar(&owner.OwnerID, "owner", "", "owner `id`")
	cmd.Flags().StringVar(&owner.IncarnationID, "incarnation", "", incarnationUsage)
	Require(cmd, "owner")
}

// RandomID returns 128 random bits as hex.
func RandomID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}
